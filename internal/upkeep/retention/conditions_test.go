package retention_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/internal/upkeep/retention"
)

func TestAnOldJobStaysWhileAnotherJobDependsOnIt(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	blocking := r.Enqueue("fails", &rebase.EnqueueOptions{Sequence: "s"})
	r.Enqueue("fails", &rebase.EnqueueOptions{Sequence: "no job waits"})
	awaited := r.EnqueueMany("succeeds", 2, nil)[0]
	r.Drain(map[string]rebase.Handler{
		"succeeds": harness.Succeed,
		"fails":    func(context.Context, *rebase.Job) error { return rebase.Permanent(harness.ErrBoom) },
	})
	r.Exec(`update rebase.jobs set finished_at = now() - interval '40 days'`)
	behind := r.Enqueue("later", &rebase.EnqueueOptions{Sequence: "s"})
	dependent := r.Enqueue("later", &rebase.EnqueueOptions{After: []int64{awaited}})

	s := r.Handle("other", nil, harness.Succeed)
	r.Until(func() bool { return r.Jobs() <= 4 }, "the other old jobs are gone")
	require.NoError(t, s.Stop())
	require.Equal(t, []int64{blocking, awaited, behind, dependent}, r.Listed(rebase.Filter{}))

	require.NoError(t, r.Q.Cancel(t.Context(), behind, ""))
	require.Equal(t, 1, r.Once("later", nil, harness.Succeed))
	r.Handle("other", nil, harness.Succeed)
	r.Until(func() bool { return r.Jobs() == 2 }, "no job needs the old ones")
}

func TestOneSweepDeletesAWholeOldChainOfCancelledJobs(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	for name, sweep := range map[string]func(r *harness.Rig){
		"worker": func(r *harness.Rig) { r.Handle("other", nil, harness.Succeed) },
		"operator": func(r *harness.Rig) {
			m, err := retention.NewManual(r.T.Context(), pg.Pool{Pool: r.Pool}, time.Hour, []string{"cancelled"})
			require.NoError(r.T, err)
			require.NoError(r.T, m.Step(r.T.Context()))
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := harness.NewRig(t)
			last := r.Enqueue("t", nil)
			for range 5 {
				last = r.Enqueue("t", &rebase.EnqueueOptions{After: []int64{last}})
			}
			r.Exec(`update rebase.jobs set status = 'cancelled', finished_at = case when id = $1 then now() else now() - interval '1 year' end`, last)
			sweep(r)
			r.Until(func() bool { return r.Jobs() <= 2 }, "the old jobs are gone")
			require.Equal(t, []int64{last - 1, last}, r.Listed(rebase.Filter{}), "a recent job keeps the job for which it has waited")
		})
	}
}
