package behaviour_test

// The polls of Wait, which all calls of a Queue share.

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func TestTheStatementsOfWaitDoNotGrowWithTheCalls(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	const calls = 100
	r := harness.NewRig(t)
	var single, shared atomic.Int32
	q := r.TracingRounds(func(_ *pgx.Conn, round []*pgx.QueuedQuery) {
		if _, ok := round[2].Arguments[0].([]int64); ok {
			shared.Add(1)
		} else {
			single.Add(1)
		}
	}).Q
	began, errs := time.Now(), make(chan error, calls)
	for _, id := range r.EnqueueMany("t", calls, nil) {
		go func() { errs <- second(q.Wait(t.Context(), id)) }()
	}
	r.Until(func() bool { return single.Load() >= calls && single.Load()+shared.Load() >= calls+5 }, "five polls")
	require.EqualValues(t, calls, single.Load(), "a call reads its own job once")
	require.LessOrEqual(t, int(shared.Load()), int(time.Since(began)/(20*time.Millisecond))+1)
	require.NoError(t, second(r.Q.CancelAll(t.Context(), rebase.Filter{Task: "t"}, "")))
	for range calls {
		require.NoError(t, harness.Await(t, errs))
	}
}

func TestThePollsOfWaitContinueWhenTheFirstCallReturns(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	var rounds atomic.Int32
	q := r.TracingRounds(func(*pgx.Conn, []*pgx.QueuedQuery) { rounds.Add(1) }).Q
	id, errs := r.Enqueue("t", nil), make(chan error, 2)
	first, cancel := context.WithCancel(t.Context())
	defer cancel()
	for _, ctx := range []context.Context{first, t.Context()} {
		n := rounds.Load()
		go func() { errs <- second(q.Wait(ctx, id)) }()
		r.Until(func() bool { return rounds.Load() > n+2 }, "polls")
	}
	cancel()
	require.ErrorIs(t, harness.Await(t, errs), context.Canceled)
	require.NoError(t, r.Q.Delete(t.Context(), id))
	require.ErrorIs(t, harness.Await(t, errs), rebase.ErrNotFound)
}

// The rounds of a call are its first check, a poll, a second check, and the reading of the job.
func TestWaitContinuesAfterABrokenConnection(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	for broken := 1; broken <= 4; broken++ {
		id, round := r.Enqueue("t", nil), 0
		q := r.TracingRounds(func(c *pgx.Conn, _ []*pgx.QueuedQuery) {
			if round++; round == 2 {
				r.Ended(id, rebase.StatusSucceeded)
			}
			if round == broken {
				r.Exec(`select pg_terminate_backend($1, 20000)`, c.PgConn().PID())
			}
		}).Q
		job, err := q.Wait(t.Context(), id)
		require.NoError(t, err, "round %d", broken)
		require.Equal(t, rebase.StatusSucceeded, job.Status)
	}
}

func TestWaitContinuesAfterAConflictWithTheRecoveryOfAStandby(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	id, round := r.Enqueue("t", nil), 0
	r.Ended(id, rebase.StatusSucceeded)
	q := r.TracingRounds(func(_ *pgx.Conn, statements []*pgx.QueuedQuery) {
		if round++; round == 1 {
			statements[2].SQL = `do $$ begin raise using errcode = '40001'; end $$`
			statements[2].Arguments = nil
		}
	}).Q
	require.NoError(t, second(q.Wait(t.Context(), id)))
}

// The rounds of the call are its first check, the reading of the job, and a poll.
func TestWaitContinuesIfTheJobIsRetriedBeforeItIsRead(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	id, round := r.Enqueue("t", nil), 0
	r.Ended(id, rebase.StatusFailed)
	q := r.TracingRounds(func(*pgx.Conn, []*pgx.QueuedQuery) {
		switch round++; round {
		case 2:
			require.NoError(t, r.Q.Retry(t.Context(), id))
		case 3:
			r.Ended(id, rebase.StatusSucceeded)
		}
	}).Q
	job, err := q.Wait(t.Context(), id)
	require.NoError(t, err)
	require.Equal(t, rebase.StatusSucceeded, job.Status)
}

func TestWaitReturnsAnErrorThatIsNotAnOutage(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	id, round := r.Enqueue("t", nil), 0
	q := r.TracingRounds(func(*pgx.Conn, []*pgx.QueuedQuery) {
		if round++; round == 2 {
			r.Exec(`alter table rebase.jobs rename to gone`)
		}
	}).Q
	harness.RequireState(t, second(q.Wait(t.Context(), id)), "42P01")
	elsewhere := r.Another(func(c *pgxpool.Config) { c.ConnConfig.Database = "misspelled" })
	harness.RequireState(t, second(elsewhere.Q.Wait(t.Context(), id)), "3D000")
}

func TestAWorkerWarnsWhenAllItsSlotsAreInWait(t *testing.T) {
	pgtest.InRaceCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	awaited := r.Enqueue("b", nil)
	ids := r.EnqueueMany("a", 2, nil)
	r.Handle("a", &rebase.WorkerOptions{Concurrency: 2}, func(ctx context.Context, _ *rebase.Job) error { return second(r.Q.Wait(ctx, awaited)) })
	r.Until(func() bool { return len(r.Log.Matching("all slots are in Wait", "Children")) == 1 }, "the warning")
	r.Ended(awaited, rebase.StatusSucceeded)
	for _, id := range ids {
		r.Ends(id, rebase.StatusSucceeded)
	}
}

// The polls find no job, so only the worker can wake the call.
func TestAnEndInThisProcessWakesWaitWithoutAPoll(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	var polls atomic.Int32
	blind := r.Another(func(c *pgxpool.Config) {
		harness.ExecMode(c)
		c.ConnConfig.Tracer = harness.RoundTracer(func(_ *pgx.Conn, round []*pgx.QueuedQuery) {
			if len(round) > 2 && strings.Contains(round[2].SQL, "select j.finished_at is null from") {
				round[2].Arguments = []any{[]int64{}}
				polls.Add(1)
			}
		})
	})
	id, errs := r.Enqueue("t", nil), make(chan error, 1)
	go func() { errs <- second(blind.Q.Wait(t.Context(), id)) }()
	r.Until(func() bool { return polls.Load() > 0 }, "a poll")
	blind.Once("t", nil, func(context.Context, *rebase.Job) error { return nil })
	require.NoError(t, harness.Await(t, errs))
}
