package bridge

import (
	"context"
	"time"
)

// This file has the parts that packages otel, prom and webhook need in their handlers and middleware.

// Outcome returns the outcome that the worker records if the handler of a *rebase.Job returns err now: "succeeded",
// "failed", "snoozed", "cancelled" or "released". decisive is the error that causes it, or nil after a success or a
// handover. cause is the cause of the end of the handler's context, or nil. If the job is a nil pointer or has no
// worker, only cause and err count.
var Outcome func(job any, cause, err error) (outcome string, decisive error)

// Package otel gives the children of Workflow.Start the trace context of their step, whatever the queue's options are.

type childMetaKey struct{}

// WithChildMeta returns a context for a step. If the step starts a child, meta returns entries for the child's Meta.
func WithChildMeta(ctx context.Context, meta func(context.Context) map[string]string) context.Context {
	return context.WithValue(ctx, childMetaKey{}, meta)
}

// ChildMeta returns these entries, or nil.
func ChildMeta(ctx context.Context) map[string]string {
	if meta, ok := ctx.Value(childMetaKey{}).(func(context.Context) map[string]string); ok {
		return meta(ctx)
	}
	return nil
}

// Package otel gives each call of a function of Task.HandleBatch a span, although middleware runs for each job.

// A BatchWrapper must call call once, with ctx or a context derived from it, and return its error. first is a *rebase.Job
// of the batch, and jobs are the contexts of all its jobs.
type BatchWrapper func(ctx context.Context, first any, jobs []context.Context, call func(context.Context) error) error

type batchWrapperKey struct{}

// WithBatchWrapper returns a context for a handler. If its job joins a batch, wrap surrounds the call.
func WithBatchWrapper(ctx context.Context, wrap BatchWrapper) context.Context {
	return context.WithValue(ctx, batchWrapperKey{}, wrap)
}

// BatchWrapperOf returns that wrapper, or nil.
func BatchWrapperOf(ctx context.Context) BatchWrapper {
	wrap, _ := ctx.Value(batchWrapperKey{}).(BatchWrapper)
	return wrap
}

// Package webhook needs an error that uses an attempt, like rebase.RetryAfter, and stops a lane, like
// rebase.RateLimited.

// A HoldError wraps a handler's failure. No other job of the lane starts for the given time.
type HoldError struct {
	For time.Duration
	Err error
}

func (e *HoldError) Error() string { return e.Err.Error() }
func (e *HoldError) Unwrap() error { return e.Err }

// The requests of package webhook wait for their answers without a slot; see dispatch.Attempt.LeaveSlot.

// LeavesSlots declares that the handlers of a registered task of a *rebase.Worker call LeaveSlot after the given time.
// most is the maximum number of these handlers, with or without a slot. If zero, there is no maximum.
var LeavesSlots func(worker any, task string, after time.Duration, most int)

// LeaveSlot frees the slot of a running *rebase.Job, whose attempt continues.
var LeaveSlot func(job any)
