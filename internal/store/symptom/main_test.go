// Package symptom_test checks the symptoms that health.Read reports. The tests of internal/health check which verdict follows
// from them.
package symptom_test

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/health"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func TestMain(m *testing.M) { pgtest.Main(m) }

// A rig has one task. Its jobs run with RunOnce, and time passes by SQL.
type rig struct{ *harness.Rig }

const task = "t"

func newRig(t *testing.T) rig {
	t.Parallel()
	r := harness.NewRig(t)
	harness.AvoidClockBoundary()
	return rig{r}
}

// work runs the due jobs. A job that fails is due again after ten minutes.
func (r rig) work(h rebase.Handler) {
	r.Once(task, &rebase.WorkerOptions{Concurrency: 1, Backoff: harness.At(10 * time.Minute)}, h)
}

// run enqueues n jobs, and runs all that are due.
func (r rig) run(n int, opts *rebase.EnqueueOptions, h rebase.Handler) []int64 {
	ids := r.EnqueueMany(task, n, opts)
	r.work(h)
	return ids
}

func (r rig) symptoms() health.TaskStats {
	r.T.Helper()
	s, err := health.Read(r.T.Context(), r.Q)
	require.NoError(r.T, err)
	tasks := s.Tasks
	i := slices.IndexFunc(tasks, func(t health.TaskStats) bool { return t.Task == task })
	require.NotEqual(r.T, -1, i, "Stats lacks the task")
	return tasks[i]
}

// lasts requires a duration of about so many minutes. The tolerance covers the time that the test itself needs.
func (r rig) lasts(minutes float64, d time.Duration) {
	r.T.Helper()
	require.InDelta(r.T, minutes, d.Minutes(), 3)
}

func fails(context.Context, *rebase.Job) error { return harness.ErrBoom }

func dies(context.Context, *rebase.Job) error { return rebase.Permanent(harness.ErrBoom) }

func awaits(ctx context.Context, job *rebase.Job) error {
	_, _, err := rebase.Signal[bool]("approved").Await(ctx, job, 0)
	return err
}
