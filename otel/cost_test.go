package rebaseotel_test

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	rebaseotel "github.com/rebasejobs/rebase/otel"
)

// allocated returns the bytes that the process allocates during f.
func allocated(f func()) float64 {
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	f()
	runtime.ReadMemStats(&after)
	return float64(after.TotalAlloc - before.TotalAlloc)
}

// The text of errors that were joined in a loop takes quadratic time. The worker reads it once, and so does each span.
// The test is not parallel, because it measures the whole process.
func TestAnErrorCostsAboutAsMuchAsItsText(t *testing.T) {
	var joined error
	for row := range 5000 {
		joined = errors.Join(joined, fmt.Errorf("row %d", row))
	}
	text := allocated(func() { _ = joined.Error() })
	fail := func(context.Context) (int, error) { return 0, joined }
	r := newRig(t, rebaseotel.Options{})
	for name, c := range map[string]struct {
		readers float64
		handler rebase.Handler
	}{
		"returned":  {2, returns(joined)},
		"permanent": {2, returns(rebase.Permanent(joined))},
		"panic":     {3, func(context.Context, *rebase.Job) error { panic(joined) }}, // it wraps nothing, so the search for outages also reads it
		"step": {3, func(ctx context.Context, job *rebase.Job) error {
			_, err := rebase.Step(ctx, job, "import", fail)
			return err
		}},
		"try": {2, func(ctx context.Context, job *rebase.Job) error {
			_, failed, err := rebase.Try(ctx, job, "import", fail, nil)
			return errors.Join(failed, err)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			id := r.enqueue(rebase.Item{Task: name, Options: &rebase.EnqueueOptions{MaxAttempts: 1}}).ID
			ratio := allocated(func() { r.once(name, rebase.WorkerOptions{}, c.handler) }) / text
			t.Logf("ratio: %.2f", ratio)
			require.Contains(t, r.job(id).LastError, "row 0")
			require.Less(t, ratio, c.readers+0.5)
		})
	}
}
