package rebase_test

import (
	"errors"
	"fmt"

	"github.com/rebasejobs/rebase"
)

// The function reports each dead letter, and each panic even if its job will run again. This example has no worker, so it passes the
// events itself.
func ExampleOptions_onEvent() {
	report := func(ev rebase.Event) {
		if panicked, ok := errors.AsType[*rebase.PanicError](ev.Err); ok {
			fmt.Printf("%s: job %d panicked: %v\n", ev.Task, ev.ID, panicked.Value) // panicked.Stack has the stack
		} else if ev.Kind == rebase.EventDead {
			fmt.Printf("%s: job %d failed for good after %d attempts: %v\n", ev.Task, ev.ID, ev.Attempt, ev.Err)
		}
	}
	opts := &rebase.Options{OnEvent: report} // for rebase.New

	refused := errors.New("connection refused")
	opts.OnEvent(rebase.Event{Kind: rebase.EventFailed, ID: 7, Task: "send-invoice", Attempt: 2, Err: refused})
	opts.OnEvent(rebase.Event{Kind: rebase.EventDead, ID: 7, Task: "send-invoice", Attempt: 3, Err: refused})
	opts.OnEvent(rebase.Event{Kind: rebase.EventFailed, ID: 8, Task: "send-invoice", Attempt: 1, Err: &rebase.PanicError{Value: "no address"}})
	// Output:
	// send-invoice: job 7 failed for good after 3 attempts: connection refused
	// send-invoice: job 8 panicked: no address
}
