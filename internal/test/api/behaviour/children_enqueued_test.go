package behaviour_test

// Enqueueing jobs with children: its events, locks and wake-ups.

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func TestChildrenAreReportedAsEnqueued(t *testing.T) {
	t.Parallel()
	events := make(chan rebase.Event, 10)
	r := harness.Observed(t, func(e rebase.Event) { events <- e })
	_, err := report.Enqueue(t.Context(), r.Q, 1, &rebase.EnqueueOptions{Children: parts(3, nil)})
	require.NoError(t, err)
	seen := map[string]int{}
	for range 4 {
		e := harness.Await(t, events)
		require.Equal(t, rebase.EventEnqueued, e.Kind)
		seen[e.Task]++
	}
	require.Equal(t, map[string]int{"report": 1, "part": 3}, seen)
}

// EnqueueMany repeats a transaction that PostgreSQL has ended because of a deadlock.
func TestBatchesOfParentsWhoseChildrenHaveTheSameKeysFailOnlyForATakenKey(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRigOn(t, pgtest.NewWith(t, func(c *pgxpool.Config) { c.ConnConfig.RuntimeParams["deadlock_timeout"] = "1ms" }))
	item := func(key string) rebase.Item {
		return report.Item(1, &rebase.EnqueueOptions{Children: []rebase.Item{part.Item(1, &rebase.EnqueueOptions{IdempotencyKey: key})}})
	}
	done := make(chan error, 2)
	for _, items := range [][]rebase.Item{{item("a"), item("b")}, {item("b"), item("a")}} {
		go func() {
			var err error
			for i := 0; i < 50 && err == nil; i++ {
				_, err = r.Q.EnqueueMany(t.Context(), items)
				if _, taken := errors.AsType[*rebase.KeyTakenError](err); taken || err == nil {
					_, err = r.Pool.Exec(t.Context(), `update rebase.jobs set status = 'succeeded', finished_at = now()
						where id in (select id from rebase.jobs where finished_at is null for update skip locked)`)
				}
			}
			done <- err
		}()
	}
	require.NoError(t, harness.Await(t, done))
	require.NoError(t, harness.Await(t, done))
}

// The queue sends no notifications. It wakes the workers of its own process, for children as for other jobs.
func TestChildrenWakeTheWorkersOfTheirProcess(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	r.Q = rebase.New(r.Pool, &rebase.Options{Notify: rebase.Never, Logger: harness.Quiet()})
	s := r.Sleeper(nil, "part")
	require.NoError(t, pgx.BeginFunc(t.Context(), r.Pool, func(tx pgx.Tx) error {
		_, err := report.EnqueueTx(t.Context(), r.Q, tx, 1, &rebase.EnqueueOptions{Children: parts(1, nil)})
		return err
	}))
	s.Starts(harness.Ask[int64](r, `select id from rebase.jobs where task = 'part'`))
}

// Poolers need modes of pgx without prepared statements.
func TestChildrenAndEventsWorkInEveryModeOfThePool(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	for _, mode := range []pgx.QueryExecMode{pgx.QueryExecModeExec, pgx.QueryExecModeSimpleProtocol, pgx.QueryExecModeDescribeExec, pgx.QueryExecModeCacheDescribe} {
		cfg := r.Pool.Config()
		cfg.ConnConfig.DefaultQueryExecMode = mode
		other := harness.NewRigOn(t, newPool(t, cfg))
		_, err := report.Enqueue(t.Context(), other.Q, 1, &rebase.EnqueueOptions{Children: parts(2, &rebase.EnqueueOptions{RunAt: time.Now(), Lane: "a"})})
		require.NoError(t, err, mode)
		w := other.Worker(nil)
		orderPaid.Subscribe(w, reserve)
		part.Handle(w, func(ctx context.Context, job *rebase.Job, _ int) error {
			saved := 0
			return errors.Join(job.Save(ctx, 7), job.Saved(&saved), job.SetResult(saved))
		}, nil)
		report.Handle(w, func(context.Context, *rebase.Job, int) error { return nil }, nil)
		n, err := w.RunOnce(t.Context())
		require.NoError(t, err, mode)
		require.Equal(t, 3, n, mode)
		require.Equal(t, 1, publish(other, 1, &rebase.EnqueueOptions{Meta: map[string]string{"a": "b"}, MaxAttempts: 3}), mode)
	}
	require.Equal(t, 8, harness.Ask[int](r, `select count(*) from rebase.details where result = '7'`))
}

func TestRunNowWithoutItsIDStartsNoParentBeforeItsChildrenHaveEnded(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	id := r.Enqueue("report", &rebase.EnqueueOptions{Children: parts(1, &rebase.EnqueueOptions{Delay: time.Hour})})
	for _, f := range []rebase.Filter{{Task: "report"}, {Family: id}, {Status: rebase.StatusPending}} {
		require.NoError(t, second(r.Q.RunNow(t.Context(), f)))
		require.True(t, r.Job(id).WaitsForChildren())
	}
	require.Equal(t, 1, r.Once("part", nil, harness.Succeed))
	require.Equal(t, 1, r.Once("report", nil, harness.Succeed))
}

func TestRunNowStartsANamedParentOnceBeforeItsChildrenHaveEnded(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	id := r.Enqueue("report", &rebase.EnqueueOptions{Children: parts(1, nil)})
	_, err := r.Q.RunNow(t.Context(), rebase.Filter{IDs: rebase.IDs(id)})
	require.NoError(t, err)
	require.Equal(t, 1, r.Once("report", nil, harness.Succeed))
	require.Equal(t, 1, r.Once("part", nil, harness.Succeed))
	require.Zero(t, r.Once("report", nil, harness.Succeed))
}

func TestAChildOfAParentThatHasStartedRunsAndStartsNothing(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	r.Enqueue("report", &rebase.EnqueueOptions{Children: parts(1, nil)})
	r.Once("part", nil, harness.Succeed)
	r.Once("report", nil, func(ctx context.Context, job *rebase.Job) error {
		return second(part.Enqueue(ctx, r.Q, 2, &rebase.EnqueueOptions{Parent: job.ID}))
	})
	require.Equal(t, 1, r.Once("part", nil, harness.Succeed))
	require.Zero(t, r.Once("report", nil, harness.Succeed))
}

func TestTheJobThatFollowsAChildWithItsKeyIsNotAChild(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	r.Enqueue("report", &rebase.EnqueueOptions{Children: parts(1, harness.Keyed("k"))})
	r.Once("part", nil, func(ctx context.Context, _ *rebase.Job) error {
		return second(part.Enqueue(ctx, r.Q, 2, inAnHour("k")))
	})
	require.Equal(t, 1, r.Once("report", nil, harness.Succeed))
	require.Equal(t, "2", pending(r))
}

func TestAWorkerLeavesAJobWithoutChildrenAtTheEndOfTime(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	r.Enqueue("report", &rebase.EnqueueOptions{RunAt: time.Date(9999, 12, 31, 0, 0, 0, 0, time.UTC)})
	require.Zero(t, r.Once("report", nil, harness.Succeed))
}
