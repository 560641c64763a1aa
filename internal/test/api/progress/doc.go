// Package progress tests that every job that may start does start. A seed determines a story: a fleet of workers with default
// options, a combination of features, and a series of operations by public calls. Handlers wait until an operation ends them.
// After each step, the test waits until the queue is at rest, and checks these rules:
//
//  1. A job that may start while a slot is free starts without a fallback poll, a retry timer or a heartbeat.
//  2. Higher priorities start first, and the lanes of a task take turns if their priorities are equal.
//  3. No slot of a schedule is missed.
//  4. After RunOnce, no job is left that could run, including the jobs that its handlers have caused.
//  5. Explain returns a true reason for each waiting job.
//  6. No job overtakes another in its sequence, starts before its dependencies have the required outcome, or leaves a wait early.
//  7. No job needs the walk that repairs missing nudges.
//
// A job that a busy worker has claimed ahead may wait there, even if another worker has a free slot.
//
// No rule measures time. The test counts its own queries while it waits, so a slow machine slows down both sides.
//
// Each area has a file with a table of type feature. To add an area, write such a file and list it in features.
//
//	REBASE_PROGRESS_SEEDS=1-200 go test ./internal/test/api/progress
//	REBASE_PROGRESS_SEEDS=17,42 go test ./internal/test/api/progress -v
package progress
