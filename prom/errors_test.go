package prom_test

import (
	"context"
	"runtime"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/prom"
)

// An unwrapError calls itself in Unwrap.
type unwrapError func()

func (unwrapError) Error() string   { return "odd" }
func (e unwrapError) Unwrap() error { e(); return nil }

func TestTheMiddlewareReturnsAnErrorWhoseMethodsDoNotReturn(t *testing.T) {
	t.Parallel()
	for _, odd := range []unwrapError{nil, runtime.Goexit} {
		h := prom.New(nil).Middleware(func(context.Context, *rebase.Job) error { return odd })
		returned := make(chan error, 1)
		go func() {
			defer close(returned)
			returned <- h(t.Context(), &rebase.Job{Task: "x"})
		}()
		require.EqualError(t, <-returned, "odd")
	}
}
