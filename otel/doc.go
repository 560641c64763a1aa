// Package rebaseotel records OpenTelemetry traces and metrics of a rebase queue. It uses the semantic conventions for
// messaging: a task is a destination, and a job is a message.
//
// Add the middleware to the worker, and enqueue jobs with the methods of [Telemetry]:
//
//	tel := rebaseotel.New(nil)
//	worker := rebase.NewWorker(queue, &rebase.WorkerOptions{Middleware: []rebase.Middleware{tel.Middleware}})
//	_, err := tel.EnqueueTx(ctx, queue, tx, SendWelcome.Item(Welcome{"ada@example.org"}, nil))
//
// Each enqueue, each attempt, each step that runs and each call of a batch gets a span. The job's Meta carries the
// trace context from the enqueue to the worker.
//
// By default, an attempt begins its own trace, with a link to the enqueue. Set [Options].Parent to see the request, the
// enqueue and the attempt in one trace.
//
// The README lists the spans, attributes and metrics.
package rebaseotel
