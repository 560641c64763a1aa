// The consumer: a span for each attempt. The middleware records what the handler does, and passes errors, panics and
// runtime.Goexit to the worker unchanged.

package rebaseotel

import (
	"context"
	"strconv"
	"time"

	"go.opentelemetry.io/otel/metric"
	"go.opentelemetry.io/otel/propagation"
	semconv "go.opentelemetry.io/otel/semconv/v1.43.0"
	"go.opentelemetry.io/otel/trace"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/bridge"
)

// Middleware creates a span for each attempt and each of its steps, and calls the handler with the attempt's span. Add
// it as the first element of rebase.WorkerOptions.Middleware.
//
// Call Run with a context that has no span. Otherwise all attempts are children of that span or, with Options.Parent,
// have a link to it.
func (t *Telemetry) Middleware(next rebase.Handler) rebase.Handler {
	wrapBatch := t.batch
	return func(ctx context.Context, job *rebase.Job) (err error) {
		began := time.Now()
		ctx, span := t.startProcess(ctx, job)
		job.WrapSteps(t.step)
		returned := false
		defer func() {
			// The panic continues below with its original stack, which the worker records.
			v := recover()
			t.endProcess(ctx, span, job, began, judge(job, context.Cause(ctx), err, returned, v))
			if v != nil {
				panic(v)
			}
		}()
		err = next(bridge.WithBatchWrapper(ctx, wrapBatch), job)
		returned = true
		return err
	}
}

func (t *Telemetry) startProcess(ctx context.Context, job *rebase.Job) (context.Context, trace.Span) {
	ambient := trace.SpanFromContext(ctx)
	// Remove the ambient span first, because a propagator that finds no trace context would keep it.
	ctx = t.propagator.Extract(trace.ContextWithSpanContext(ctx, trace.SpanContext{}), propagation.MapCarrier(job.Meta))
	creation := trace.SpanContextFromContext(ctx)
	var links []trace.Link
	if creation.IsValid() {
		links = append(links, trace.Link{SpanContext: creation})
	}
	switch {
	case !t.parent || !creation.IsValid():
		ctx = trace.ContextWithSpan(ctx, ambient)
	case ambient.SpanContext().IsValid():
		links = append(links, trace.Link{SpanContext: ambient.SpanContext()})
	}
	attrs := append(operation("process", semconv.MessagingOperationTypeProcess, job.Schema()),
		semconv.MessagingDestinationName(job.Task),
		semconv.MessagingMessageID(strconv.FormatInt(job.ID, 10)),
		attemptKey.Int(job.Attempts), maxAttemptsKey.Int(job.MaxAttempts), runKey.Int(job.Runs),
	)
	if job.LockedBy != "" {
		attrs = append(attrs, semconv.MessagingClientID(job.LockedBy))
	}
	if job.Lane != "" {
		attrs = append(attrs, laneKey.String(job.Lane))
	}
	if job.Source != 0 {
		attrs = append(attrs, sourceKey.String(strconv.FormatInt(job.Source, 10)))
	}
	return t.tracer.Start(ctx, "process "+job.Task, trace.WithSpanKind(trace.SpanKindConsumer), trace.WithAttributes(attrs...), trace.WithLinks(links...))
}

func (t *Telemetry) endProcess(ctx context.Context, span trace.Span, job *rebase.Job, began time.Time, o outcome) {
	// End is called here, where the handler's panic has been recovered. If Middleware deferred it, End would find the
	// panic and record it a second time.
	defer span.End()
	attrs := append(operation("process", semconv.MessagingOperationTypeProcess, job.Schema()), semconv.MessagingDestinationName(job.Task))
	span.SetAttributes(outcomeKey.String(o.name))
	if o.rateLimited {
		span.SetAttributes(rateLimitedKey.Bool(true))
	}
	if o.errorType != "" {
		failure := semconv.ErrorTypeKey.String(o.errorType)
		attrs = append(attrs, failure)
		span.SetAttributes(failure)
		recordError(span, o.err, o.withStack)
	}
	of := metric.WithAttributes(attrs...)
	t.processing.Record(ctx, time.Since(began).Seconds(), of)
	t.consumed.Add(ctx, 1, of)
}

// panicError is the error that the span records for a panic.
type panicError struct{ value any }

func (e *panicError) Error() string { return "panic: " + panicText(e.value) }
