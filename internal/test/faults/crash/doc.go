// Package crash proves the queue's central promise with real processes: if processes are killed, frozen or restarted,
// work is delayed and never lost, and no two attempts of a job both record a result.
//
// Each test causes one kind of harm to its workers, which are child processes. It then compares the queue's tables with
// a record that the handlers and the enqueuers have kept. The program torture combines all kinds at random.
package crash
