package bridge

import "context"

type dryRunKey struct{}

// WithDryRun returns a context with which Queue.Edit returns its usual errors, but changes nothing.
func WithDryRun(ctx context.Context) context.Context {
	return context.WithValue(ctx, dryRunKey{}, true)
}

// IsDryRun reports whether the context comes from WithDryRun.
func IsDryRun(ctx context.Context) bool { return ctx.Value(dryRunKey{}) != nil }
