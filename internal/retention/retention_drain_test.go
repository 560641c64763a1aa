package retention_test

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
)

// drained runs n jobs to their end alongside old expired rows and returns how many it did in a
// second, and how many old rows were left then.
func drained(t testing.TB, n, old int) (rate float64, left int) {
	r := harness.NewRig(t)
	r.Exec(`insert into rebase.jobs (task, status, finished_at) select 'old', 'succeeded', now() - interval '4 days' - i * interval '1 ms' from generate_series(1, $1::int) i`, old)
	r.Exec(`insert into rebase.jobs (task) select 'x' from generate_series(1, $1::int)`, n)
	r.Exec(`vacuum analyze rebase.jobs`)
	var begun atomic.Int64
	first, last := make(chan struct{}), make(chan struct{})
	s := r.Handle("x", &rebase.WorkerOptions{Concurrency: 20}, func(context.Context, *rebase.Job) error {
		switch begun.Add(1) {
		case 1:
			close(first)
		case int64(n):
			close(last)
		}
		return nil
	})
	harness.Await(t, first)
	start := time.Now()
	select {
	case <-last:
	case <-time.After(20 * time.Minute):
		require.FailNow(t, "not drained")
	}
	rate = float64(n) / time.Since(start).Seconds()
	left = r.Count("task = 'old'")
	if old <= fewOld {
		r.Until(func() bool { return r.Count("task = 'old'") == 0 }, "all that has expired is gone")
	}
	require.NoError(t, s.Stop())
	require.Equal(t, n, r.Count("status = 'succeeded' and task = 'x'"))
	return rate, left
}

// fewOld rows are deleted soon enough to wait for it.
const fewOld = 5_000

func TestJobsRunWhileOldRowsAreDeleted(t *testing.T) {
	t.Parallel()
	drained(t, 3_000, fewOld)
}

// The test is not parallel, because it fills the table in a long transaction.
func TestOldRowsAreDeletedDuringALongDrain(t *testing.T) {
	if !harness.Long() {
		t.Skip("takes a minute: set REBASE_LONG=1")
	}
	_, left := drained(t, 2_000_000, 1_000_000)
	require.Less(t, left, 1_000_000)
}

// The result is the rate of a drain with expired rows, divided by the rate without them. It should be at least 0.8.
func BenchmarkDrainWhileOldRowsAreDeleted(b *testing.B) {
	var rates [2]float64
	for b.Loop() {
		for i := range rates {
			rate, _ := drained(b, 2_000_000, i*1_000_000)
			rates[i] += rate
		}
	}
	b.ReportMetric(rates[1]/rates[0], "×")
}
