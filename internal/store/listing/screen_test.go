package listing_test

import (
	"cmp"
	"context"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/bridge"
	"github.com/rebasejobs/rebase/internal/display/action"
	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/store/listing"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func endedWithKey(r *harness.Rig, task, key string, status rebase.Status) int64 {
	id := r.Enqueue(task, harness.Keyed(key))
	r.Ended(id, status)
	return id
}

func TestRedriveLeavesAJobOnlyIfANewerOneWithItsKeyHasSucceeded(t *testing.T) {
	t.Parallel()
	for name, limit := range map[string]int{"all": 0, "with a limit": 3} {
		t.Run(name, func(t *testing.T) {
			r := harness.NewRig(t)
			old := endedWithKey(r, "price", "a", rebase.StatusFailed)
			endedWithKey(r, "price", "a", rebase.StatusSucceeded)
			endedWithKey(r, "price", "a", rebase.StatusFailed) // it leaves the key to the next one
			newest := endedWithKey(r, "price", "a", rebase.StatusFailed)
			lone := endedWithKey(r, "price", "b", rebase.StatusFailed)
			endedWithKey(r, "other task", "b", rebase.StatusSucceeded)
			beforeCancelled := endedWithKey(r, "price", "c", rebase.StatusFailed)
			endedWithKey(r, "price", "c", rebase.StatusCancelled)

			n, err := r.Q.Redrive(t.Context(), rebase.Filter{}, limit)
			require.NoError(t, err)
			require.Equal(t, 3, n)
			require.Equal(t, []int64{newest, lone, beforeCancelled}, pending(r))
			require.Len(t, r.Log.Matching("job_id=1", "the newer job 2"), 1)

			r.Ended(newest, rebase.StatusSucceeded)
			require.NoError(t, r.Q.Retry(t.Context(), old))
		})
	}
}

func TestRedriveLeavesAJobBetweenTwoSuccessesOfItsKey(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	for range 2 {
		endedWithKey(r, "price", "a", rebase.StatusFailed)
		endedWithKey(r, "price", "a", rebase.StatusSucceeded)
	}
	_, err := r.Q.Redrive(t.Context(), rebase.Filter{}, 0)
	require.NoError(t, err)
	require.Empty(t, pending(r))
}

func TestRedriveReadsTheLaterJobsOnceForAllKeys(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	add := func(status string, firstKey int) {
		r.Exec(`insert into rebase.jobs (task, status, dead, finished_at, idempotency_key, key_hash)
			select 't', $1::text, $1::text = 'failed', now(), i::text, substr(sha256(i::text::bytea), 1, 16) from generate_series($2::int, 5100) i`, status, firstKey)
	}
	others := func(n int) {
		r.Exec(`insert into rebase.jobs (task, status, finished_at) select 'other', 'succeeded', now() from generate_series(1, $1::int)`, n)
	}
	add("failed", 1)
	others(50_000)
	add("succeeded", 1101) // the last keys are beyond those whose hashes a choice keeps
	others(6000)

	pool, _ := bridge.Queue(r.Q)
	searches := 0
	counting := pool.ReadWith(t.Context(), func(_ context.Context, all ...pg.Statement) error {
		searches += strings.Count(all[len(all)-1].SQL, "as found")
		return pool.Read(t.Context(), all...)
	})
	n, err := r.Q.Redrive(counting, rebase.Filter{}, 0)
	require.NoError(t, err)
	require.Equal(t, 1100, n)
	require.Zero(t, r.Count(`status = 'pending' and id > 1100`))
	require.Equal(t, 2, searches)
}

func withoutTimeForAChoice(t *testing.T, r *harness.Rig) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
	t.Cleanup(cancel)
	pool, _ := bridge.Queue(r.Q)
	return pool.ReadWith(ctx, func(_ context.Context, all ...pg.Statement) error {
		if strings.Contains(all[len(all)-1].SQL, "as holder") {
			return context.DeadlineExceeded
		}
		return pool.Read(ctx, all...)
	})
}

func TestARedriveWithoutTimeForAChoiceStillLeavesAnOldPayload(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	endedWithKey(r, "price", "a", rebase.StatusFailed)
	endedWithKey(r, "price", "a", rebase.StatusSucceeded)
	lone := endedWithKey(r, "price", "b", rebase.StatusFailed)
	_, err := r.Q.Redrive(withoutTimeForAChoice(t, r), rebase.Filter{}, 0)
	require.NoError(t, err)
	require.Equal(t, []int64{lone}, pending(r))
}

func TestTheParentOfASupersededChildIsRedrivenAndOnlyFailsAgain(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	order := func(ctx context.Context, job *rebase.Job) error {
		child, err := rebase.Workflow[int, int]("ship").Start(ctx, job, "ship", 0, harness.Keyed("a"))
		if err != nil {
			return err
		}
		_, failed, err := child.Await(ctx, job)
		if failed != nil {
			return rebase.Permanent(failed)
		}
		return err
	}
	parent := r.Enqueue("order", nil)
	r.Once("order", nil, order)
	r.Once("ship", nil, dies)
	r.PassAll()
	r.Once("order", nil, order)
	endedWithKey(r, "ship", "a", rebase.StatusSucceeded)

	_, err := r.Q.Redrive(t.Context(), rebase.Filter{}, 0)
	require.NoError(t, err)
	require.Equal(t, []int64{parent}, pending(r))
	r.Once("order", nil, order)
	require.Equal(t, 2, r.Count(`dead`))
}

func TestRedriveTakesAParentThatHasContinuedWithoutItsSupersededChild(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	order := func(ctx context.Context, job *rebase.Job) error {
		child, err := rebase.Workflow[int, int]("warm").Start(ctx, job, "child", 0, harness.Keyed("cache"))
		if err == nil {
			_, _, err = child.Await(ctx, job)
		}
		if err == nil {
			_, err = rebase.Step(ctx, job, "pay", func(context.Context) (int, error) { return 1, nil })
		}
		return cmp.Or(err, rebase.Permanent(harness.ErrBoom))
	}
	parent := r.Enqueue("order", nil)
	r.Once("order", nil, order)
	r.Once("warm", nil, func(context.Context, *rebase.Job) error { return rebase.Permanent(harness.ErrBoom) })
	r.PassAll()
	r.Once("order", nil, order)
	require.Equal(t, 2, r.Count(`dead`))
	endedWithKey(r, "warm", "cache", rebase.StatusSucceeded)

	_, err := r.Q.Redrive(t.Context(), rebase.Filter{}, 0)
	require.NoError(t, err)
	require.Equal(t, []int64{parent}, pending(r))
}

func dies(context.Context, *rebase.Job) error { return rebase.Permanent(harness.ErrBoom) }

const comment rebase.Signal[int] = "comment"

func TestNoNewerJobSupersedesOneWithASignalToItsKey(t *testing.T) {
	t.Parallel()
	awaits := func(ctx context.Context, job *rebase.Job) error {
		_, _, err := comment.Await(ctx, job, time.Hour)
		return cmp.Or(err, dies(ctx, job))
	}
	selects := func(ctx context.Context, job *rebase.Job) error {
		_, err := job.Select(ctx, "next", time.Hour, comment)
		return cmp.Or(err, dies(ctx, job))
	}
	toKey := func(r *harness.Rig) {
		require.NoError(r.T, pgx.BeginFunc(r.T.Context(), r.Pool, func(tx pgx.Tx) error {
			_, err := comment.SendOrStartTx(r.T.Context(), r.Q, tx, rebase.Item{Task: "digest", Options: harness.Keyed("ada")}, 1)
			return err
		}))
	}
	during := func(wait rebase.Handler) func(*harness.Rig) {
		return func(r *harness.Rig) {
			r.Enqueue("digest", harness.Keyed("ada"))
			r.Once("digest", nil, wait)
			toKey(r)
			r.PassAll()
		}
	}
	forwarded := func(r *harness.Rig) {
		toKey(r)
		r.Ended(1, rebase.StatusSucceeded)
		r.PassAll()
	}
	toID := func(r *harness.Rig) {
		require.NoError(r.T, comment.Send(r.T.Context(), r.Q, r.Enqueue("digest", harness.Keyed("ada")), 1))
	}
	for name, c := range map[string]struct {
		send     func(*harness.Rig)
		handler  rebase.Handler
		redriven int
	}{
		"not received":               {toKey, dies, 1},
		"received by Await":          {toKey, awaits, 1},
		"received by Select":         {toKey, selects, 1},
		"received by an open Await":  {during(awaits), awaits, 1},
		"received by an open Select": {during(selects), selects, 1},
		"forwarded":                  {forwarded, dies, 1},
		"forwarded and received":     {forwarded, awaits, 1},
		"an approval by id":          {toID, awaits, 0},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := harness.NewRig(t)
			c.send(r)
			r.Once("digest", nil, c.handler)
			dead := harness.List[int64](r, `select id from rebase.jobs where dead`)
			require.Len(t, dead, 1)
			newer := r.Enqueue("digest", harness.Keyed("ada"))
			forecast, err := new(listing.Keys).Forecast(t.Context(), poolOf(r), dead)
			require.NoError(t, err)
			require.Equal(t, c.redriven == 1, action.RepairOf(forecast.Left[0]) == action.KeepBoth, "no advice to delete signals")

			r.Ended(newer, rebase.StatusSucceeded)
			forecast, err = (&listing.Keys{Retried: dead}).Forecast(t.Context(), poolOf(r), dead)
			require.NoError(t, err)
			require.Len(t, forecast.Outdated, 1-c.redriven)
			n, err := r.Q.Redrive(t.Context(), rebase.Filter{}, 0)
			require.NoError(t, err)
			require.Equal(t, c.redriven, n)
		})
	}
}

// withEndlessSearch returns a context in which each search for newer jobs runs out of time.
func withEndlessSearch(r *harness.Rig) context.Context {
	ctx, cancel := context.WithTimeout(r.T.Context(), time.Hour)
	r.T.Cleanup(cancel)
	pool := poolOf(r)
	return pool.ReadWith(ctx, func(_ context.Context, all ...pg.Statement) error {
		if strings.Contains(all[len(all)-1].SQL, "as found") {
			return context.DeadlineExceeded
		}
		return pool.Read(ctx, all...)
	})
}

func TestTheDeadLetterOfASlotIsRedrivenWithoutASearch(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	id := endedWithKey(r, "report", "daily@2027-01-01T00:00:00Z", rebase.StatusFailed)
	r.Exec(`update rebase.jobs set slot = '2027-01-01 00:00Z', slot_zone = 'UTC'`)
	_, err := new(listing.Keys).Forecast(withEndlessSearch(r), poolOf(r), []int64{id})
	require.NoError(t, err)
	n, err := r.Q.Redrive(withEndlessSearch(r), rebase.Filter{}, 0)
	require.NoError(t, err)
	require.Equal(t, 1, n)
	require.Empty(t, r.Log.Matching("WARN"))
}

func TestASearchThatRunsOutOfTimeNamesRetry(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	id := endedWithKey(r, "price", "a", rebase.StatusFailed)
	_, err := r.Q.Redrive(withEndlessSearch(r), rebase.Filter{}, 0)
	require.ErrorIs(t, err, context.DeadlineExceeded)
	require.ErrorContains(t, err, "Retry")
	require.Empty(t, pending(r))
	require.NoError(t, r.Q.Retry(withEndlessSearch(r), id))
}

func TestRedriveSkipsAChildWhoseParentIsGoneAndLogsThat(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	parent := r.Enqueue("order", nil)
	r.Once("order", nil, harness.Calls("charge"))
	r.Once("charge", nil, dies)
	require.NoError(t, r.Q.Delete(t.Context(), parent))
	r.PassAll()
	n, err := r.Q.Redrive(t.Context(), rebase.Filter{}, 0)
	require.NoError(t, err)
	require.Zero(t, n)
	require.Len(t, r.Log.Matching("job 1, is gone", "Retry"), 1)
}
