// Package rebaseotel records OpenTelemetry traces and metrics of a rebase queue. It uses the semantic conventions for
// messaging: a task is a destination, and a job is a message.
//
// Add the middleware to the worker, and enqueue jobs with the methods of [Telemetry]:
//
//	tel := rebaseotel.New(nil)
//	worker := rebase.NewWorker(queue, &rebase.WorkerOptions{Middleware: []rebase.Middleware{tel.Middleware}})
//	_, err := tel.EnqueueTx(ctx, queue, tx, SendWelcome.Item(Welcome{"ada@example.org"}, nil))
//
// Each enqueue creates a span of the kind producer, and each attempt creates a span of the kind consumer. The job's
// Meta contains the W3C trace context, which connects the two in all attempts of a job, even if they run in another
// process or days later. Each step that runs is a child span of its attempt.
//
// By default, the span of an attempt is the root of its own trace, with a link to the span that enqueued the job. The
// conventions recommend this, because a job may run more than once, and long after the request has ended. With
// [Options].Parent, the attempt is a child of that span instead, so that the request, the enqueue and the attempt form
// one trace.
//
// The error.type of a failed attempt is "panic", "goexit", "timeout", "shutdown", "lease_lost", a SQLSTATE, or the Go
// type of the innermost error. The error.type of a failed enqueue is "canceled", "timeout", a SQLSTATE or a Go type.
package rebaseotel
