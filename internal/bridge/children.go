package bridge

import "context"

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
