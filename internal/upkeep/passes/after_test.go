package passes_test

// The column "After" of the table in docs/guides/dependencies.md.

import (
	"context"
	"fmt"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func after(ids ...int64) *rebase.EnqueueOptions { return &rebase.EnqueueOptions{After: ids} }

// A rare limit of guarantee 16: a pass records each success for the jobs that wait. If the succeeded job is deleted
// before that pass, its success does not count.
func TestAJobRunsAfterAllItsDependenciesHaveSucceeded(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	old := r.Enqueue("a", nil)
	drain(r, harness.Succeed)
	producer := harness.NewRigOn(t, harness.PoolAs(t, r.Pool, "producer"))
	tx := producer.Begin(pgx.TxOptions{})
	top := enqueueTx(producer, tx, "a", &rebase.EnqueueOptions{Children: []rebase.Item{{Task: "b"}}})
	left, right := enqueueTx(producer, tx, "b", after(top, old)), enqueueTx(producer, tx, "a", after(top))
	bottom := enqueueTx(producer, tx, "b", after(right, left, left))
	require.NoError(t, tx.Commit(t.Context()))

	var seen []int64
	started := drain(r, func(_ context.Context, job *rebase.Job) error {
		if job.ID == bottom {
			seen = job.After
		}
		return nil
	})
	require.Len(t, started, 5)
	require.Equal(t, []int64{top, bottom}, []int64{started[1], started[4]})
	require.Equal(t, []int64{left, right}, seen)
	require.Equal(t, seen, r.Job(bottom).After)
}

func TestADependentJobFollowsTheEndOfAPlainJobWithoutAPoll(t *testing.T) {
	t.Parallel()
	for name, end := range endings {
		if name == "dead" || name == "reaper" {
			continue
		}
		t.Run(name, func(t *testing.T) {
			pgtest.InCheckExcept(t, "success", "Delete")
			t.Parallel()
			r := harness.NewRig(t)
			first := r.Enqueue("child", nil)
			next := r.Enqueue("next", after(first))
			s := r.Sleeper(nil, "next")
			r.Until(func() bool { return r.Count("detailed") == 2 }, "a pass has run")
			s.Sleeps()
			require.NoError(t, end(t.Context(), r.Another(nil), first))
			if name == "success" || name == "CompleteTx" || name == "SQL update" {
				s.Starts(next)
				return
			}
			r.UntilWithoutHeartbeats(func() bool { return r.Status(next) == rebase.StatusCancelled }, "the dependent job is cancelled")
			require.Regexp(t, fmt.Sprintf("^it waited for job %d, which was (cancelled|deleted)$", first), r.Job(next).LastError)
		})
	}
}

// The worker has claimed a plain job, and does not expect its end to need a pass.
func TestAJobThatGetsADependentWhileItRunsStartsItWithoutAPoll(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	for _, completes := range []bool{false, true} {
		t.Run(fmt.Sprint("CompleteTx ", completes), func(t *testing.T) {
			t.Parallel()
			r := harness.NewRig(t)
			s := r.Sleeper(nil, "next")
			began, end := make(chan struct{}), make(chan struct{})
			first := r.Enqueue("a", nil)
			r.Another(nil).Handle("a", &rebase.WorkerOptions{PollInterval: harness.NoPolls}, func(ctx context.Context, job *rebase.Job) error {
				close(began)
				if <-end; !completes {
					return nil
				}
				return pgx.BeginFunc(ctx, r.Pool, func(tx pgx.Tx) error { return job.CompleteTx(ctx, tx) })
			})
			harness.Await(t, began)
			next := r.Enqueue("next", after(first))
			r.Until(func() bool { return r.Count("detailed") == 2 }, "a pass has run")
			s.Sleeps()
			close(end)
			s.Starts(next)
		})
	}
}

func TestADependentJobWaitsForTheRetryOfADeadLetter(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	first := r.Enqueue("a", nil)
	drain(r, fail)
	next := r.Enqueue("b", after(first))
	require.Empty(t, drain(r, harness.Succeed))
	require.NoError(t, second(r.Q.RunNow(t.Context(), rebase.Filter{Task: "b"})))
	require.Empty(t, drain(r, harness.Succeed))
	require.NoError(t, r.Q.Retry(t.Context(), first))
	require.Equal(t, []int64{first, next}, drain(r, harness.Succeed))
}

func TestACancellationRunsDownAChainAndRetriesMustFollowItsOrder(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	chain := []int64{r.Enqueue("a", nil)}
	for i := range 3 {
		chain = append(chain, r.Enqueue("a", &rebase.EnqueueOptions{After: chain[i:], Sequence: "s"}))
	}
	free := r.Enqueue("a", in("s"))
	require.NoError(t, r.Q.Cancel(t.Context(), chain[0], ""))
	require.Equal(t, []int64{free}, drain(r, harness.Succeed))
	require.Equal(t, 4, r.Count("status = 'cancelled'"))

	require.NoError(t, r.Q.Retry(t.Context(), chain[1]))
	require.Empty(t, drain(r, harness.Succeed))
	require.Equal(t, rebase.StatusCancelled, r.Status(chain[1]))
	for _, id := range chain {
		require.NoError(t, r.Q.Retry(t.Context(), id))
	}
	require.Equal(t, chain, drain(r, harness.Succeed))
}

func TestASuccessThatAPassHasSeenIsFinal(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	first, slow := r.Enqueue("a", nil), r.Enqueue("slow", nil)
	next := r.Enqueue("a", after(first, slow))
	require.Equal(t, []int64{first}, drain(r, harness.Succeed))
	require.NoError(t, r.Q.Delete(t.Context(), first))
	r.Once("slow", nil, harness.Succeed)
	require.Equal(t, []int64{next}, drain(r, harness.Succeed))
}

func TestALockedJobDelaysItsDependentOnlyWhileItIsLocked(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	first := r.Enqueue("unserved", nil)
	tx := r.Begin(pgx.TxOptions{})
	require.NoError(t, second(tx.Exec(t.Context(), `update rebase.jobs set status = 'succeeded', finished_at = now()`)))
	s := r.Drowsy(&rebase.WorkerOptions{PollInterval: harness.NoPolls}, "a")
	next := r.Enqueue("a", after(first))
	s.Starts(r.Enqueue("a", in("a pass has tried to mark the job")))
	require.NoError(t, tx.Commit(t.Context()))
	s.Starts(next)
}

func TestAWideFanOutIsReleasedInBoundedPasses(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	first := r.Enqueue("a", nil)
	r.EnqueueMany("wide", 25, after(first))
	runPasses(r)
	r.Exec(`update rebase.jobs set status = 'succeeded', finished_at = now() where id = $1`, first)
	for _, want := range []int{10, 10, 5, 0} {
		require.Equal(t, want, harness.Ask[int](r, `select released + put_off from rebase.pass(10, '{}', 0, true)`))
	}
}

func TestAnEnqueueWithReplaceSurvivesTheCancellationOfADependentJob(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	first := r.Enqueue("a", nil)
	r.Enqueue("b", &rebase.EnqueueOptions{After: []int64{first}, IdempotencyKey: "k"})
	r.Exec(`select rebase.cancel($1), rebase.replace('b', 'k')`, first)
	r.Exec(`select rebase.pass(10, '{}', 0, true)`)
	require.Len(t, drain(r, harness.Succeed), 1)
}

func TestDeletedJobsLeaveNoConditions(t *testing.T) {
	t.Parallel()
	for _, remove := range []string{`delete from rebase.jobs`, `truncate rebase.jobs restart identity`, `truncate rebase.jobs, rebase.conditions`} {
		r := harness.NewRig(t)
		r.Enqueue("a", &rebase.EnqueueOptions{Sequence: "s", After: []int64{r.Enqueue("a", in("s"))}})
		r.Exec(remove)
		next := r.Enqueue("a", in("s"))
		require.Equal(t, []int64{next}, drain(r, harness.Succeed))
		require.Equal(t, []int64{next}, harness.List[int64](r, `
			select id from rebase.conditions union all select job from rebase.dependencies union all select job from rebase.nudges`))
	}
}
