package compat

// Workers of the previous release also cancel expired jobs, while today's producers take the keys of such jobs.

import (
	"context"
	"encoding/json/v2"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// roleOf returns a rig whose role has the grants that the previous release documents. Call it before the migration.
func (s *site) roleOf(kind string) *harness.Rig {
	role := s.NewRole(kind)
	grantFrom(s.Rig, grantsOf(previous), role, []string{kind})
	return s.As(role)
}

func TestJobsExpireBesideAWorkerOfThePreviousReleaseWithTheGrantsOfThatRelease(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	last, current := workers(t)
	s := siteOf(t, previous)
	r := s.roleOf("producer")
	s.migrate()
	asWorker := "PGOPTIONS=-c role=" + s.user
	enqueue := func(o rebase.EnqueueOptions) int64 { return harness.One(t)(r.Q.Enqueue(t.Context(), "a", 0, &o)) }

	require.NoError(t, s.Q.PauseLane(t.Context(), "a", "paused"))
	head := enqueue(rebase.EnqueueOptions{ExpiresIn: time.Millisecond, Lane: "paused", Sequence: "s"})
	next := enqueue(rebase.EnqueueOptions{Sequence: "s"})
	unserved := r.Enqueue("unserved", &rebase.EnqueueOptions{ExpiresIn: time.Millisecond})
	start(t, last, s.Pool, "a", asWorker)
	s.Ends(enqueue(rebase.EnqueueOptions{ExpiresIn: time.Hour}), rebase.StatusSucceeded)
	for _, id := range []int64{head, unserved} {
		require.Equal(t, "expired", s.Ends(id, rebase.StatusCancelled).LastError)
	}
	s.Ends(next, rebase.StatusSucceeded)
	require.Equal(t, []string{"unserved"}, harness.List[string](s.Rig, `select task from rebase.activity where span = -1`),
		"its sweep records the expiry for the verdict")

	// Both serve a backlog in which jobs expire. Each job ends once, in one of the two ways.
	start(t, current, s.Pool, "a", asWorker)
	item := rebase.Item{Task: "a", Payload: 100, Options: &rebase.EnqueueOptions{ExpiresIn: 500 * time.Millisecond}}
	_, err := r.Q.EnqueueMany(t.Context(), slices.Repeat([]rebase.Item{item}, 200))
	require.NoError(t, err)
	s.untilAll(`status = 'succeeded' and attempts = 1 or status = 'cancelled' and last_error = 'expired'`, "a")
	require.Greater(t, s.Count(`status = 'cancelled'`), 2)
}

// An enqueuer sends the items in the transaction. Unlike a call with the pool, it is not repeated after a deadlock.
type enqueuer func(ctx context.Context, q *rebase.Queue, tx pgx.Tx, items []rebase.Item) error

func enqueueMany(ctx context.Context, q *rebase.Queue, tx pgx.Tx, items []rebase.Item) error {
	_, err := q.EnqueueManyTx(ctx, tx, items)
	return err
}

// enqueueInBatch sends one item, because only a single call takes its keys in order.
func enqueueInBatch(ctx context.Context, q *rebase.Queue, tx pgx.Tx, items []rebase.Item) error {
	b := new(pgx.Batch)
	if _, err := q.EnqueueInBatch(ctx, b, items[0]); err != nil {
		return err
	}
	return tx.SendBatch(ctx, b).Close()
}

// enqueueFromSQL adds a member to each job, which can choose another path of rebase.enqueue_many.
func enqueueFromSQL(member string, value any) enqueuer {
	return func(ctx context.Context, _ *rebase.Queue, tx pgx.Tx, items []rebase.Item) error {
		var jobs []map[string]any
		for _, i := range items {
			jobs = append(jobs, map[string]any{"task": i.Task, "idempotency_key": i.Options.IdempotencyKey, "delay": "1 h", "expires_in": "1 h", member: value})
		}
		text, err := json.Marshal(jobs)
		if err == nil {
			_, err = tx.Exec(ctx, `select rebase.enqueue_many($1::text::jsonb)`, string(text))
		}
		return err
	}
}

// Each round of enqueues meets the claims and the sweeps that cancel the expired jobs. A key that only one call has
// would be lost if that call took the expired job for its duplicate.
func TestConcurrentEnqueuesOverExpiredKeysHaveNoDeadlockAndLoseNoJob(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	last, current := workers(t)
	s := siteOf(t, previous)
	producer, fromSQL := s.roleOf("producer"), s.roleOf("enqueuer")
	s.migrate()
	for _, program := range []string{last, current} {
		start(t, program, s.Pool, "a", "PGOPTIONS=-c role="+s.user)
	}
	s.Until(func() bool { return harness.Ask[int](s.Rig, `select count(*) from rebase.workers`) == 2 }, "the workers have started")
	calls := []struct {
		*harness.Rig
		send enqueuer
		jobs int
	}{
		{producer, enqueueMany, 30}, {producer, enqueueMany, 30}, {producer, enqueueInBatch, 1}, {producer, enqueueInBatch, 1},
		{fromSQL, enqueueFromSQL("lane", ""), 30}, {fromSQL, enqueueFromSQL("replace", false), 30},
	}
	const keys = 100
	for round := range 30 {
		items := make([]rebase.Item, keys)
		for i := range items {
			o := &rebase.EnqueueOptions{IdempotencyKey: fmt.Sprint(round, "-", i), RunAt: time.Now().Add(-time.Hour), ExpiresIn: time.Minute}
			items[i] = rebase.Item{Task: "a", Payload: 0, Options: o}
		}
		_, err := producer.Q.EnqueueMany(t.Context(), items)
		require.NoError(t, err)

		var all sync.WaitGroup
		errs := make([]error, len(calls))
		wanted := map[string]bool{}
		for i, c := range calls {
			var some []rebase.Item
			for _, k := range rand.Perm(keys)[:c.jobs] {
				key := items[k].Options.IdempotencyKey
				some = append(some, rebase.Item{Task: "a", Options: &rebase.EnqueueOptions{IdempotencyKey: key, Delay: time.Hour, ExpiresIn: time.Hour}})
				wanted[key] = true
			}
			all.Go(func() {
				errs[i] = pgx.BeginFunc(t.Context(), c.Pool, func(tx pgx.Tx) error { return c.send(t.Context(), c.Q, tx, some) })
			})
		}
		all.Wait()
		require.Equal(t, make([]error, len(calls)), errs)
		require.Equal(t, len(wanted), s.Count(`status = 'pending' and expires_at > now() and starts_with(idempotency_key, $1)`, fmt.Sprint(round, "-")))
	}
	s.untilAll(`expires_at > now() or status = 'cancelled' and last_error = 'expired' and attempts = 0`, "a")
}
