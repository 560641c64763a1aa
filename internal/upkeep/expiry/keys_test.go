package expiry_test

// An expired job leaves its key to new work, even while a worker is about to cancel it.

import (
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
)

func expiredWithKey(r *harness.Rig) int64 {
	id := r.Enqueue("t", keyedForAnHour("k"))
	pass(r, id)
	return id
}

func TestAnEnqueueWaitsForASweepThatHasLockedTheExpiredJob(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	id := expiredWithKey(r)
	release := r.Hold(id)
	made := make(chan rebase.Enqueued, 1)
	go func() {
		done, _ := r.Q.Enqueue(t.Context(), "t", nil, keyedForAnHour("k"))
		made <- done
	}()
	r.LockWaits(1)
	release()
	require.Greater(t, harness.Await(t, made).ID, id)
	requireExpired(r, id, 0)
}

func TestAnEnqueueTakesTheKeyOfAJobThatWasClaimedAfterItsExpiry(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	id := expiredWithKey(r)
	s := harness.NewStepper(t, r.Pool, nil, "t")
	_, err := s.Claim("t", 1, false, false)
	require.NoError(t, err)
	require.Equal(t, rebase.StatusRunning, r.Status(id))

	made := r.Offer("t", keyedForAnHour("k"))
	require.False(t, made.Duplicate)
	require.NoError(t, s.Record())
	requireExpired(r, id, 0)
	require.Equal(t, rebase.StatusPending, r.Status(made.ID))
}

func TestASweepAbortsNoEnqueueInRepeatableRead(t *testing.T) {
	t.Parallel()
	for _, swept := range []bool{false, true} {
		r := harness.NewRig(t)
		id := expiredWithKey(r)
		tx := r.Begin(pgx.TxOptions{IsoLevel: pgx.RepeatableRead})
		_, err := tx.Exec(t.Context(), `select from rebase.jobs`)
		require.NoError(t, err)
		if swept {
			sweep(r)
		}
		made, err := r.Q.EnqueueTx(t.Context(), tx, "t", nil, keyedForAnHour("k"))
		require.NoError(t, err)
		require.False(t, made.Duplicate)
		require.NoError(t, tx.Commit(t.Context()))
		requireExpired(r, id, 0)
	}
}

func TestTheSubscribersHearOfAJobThatAnEnqueueHasEnded(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	r.Exec(`insert into rebase.subscriptions (topic, task) values ('cancelled:t', 'subscriber')`)
	id := r.Enqueue("t", &options{IdempotencyKey: "k", ExpiresIn: time.Hour, Sequence: "s"})
	next := r.Enqueue("next", &options{Sequence: "s"})
	pass(r, id)
	r.As(harness.Role(t, r.Pool, "producer")).Offer("t", keyedForAnHour("k"))
	require.Equal(t, 1, r.Count(`task = 'subscriber'`))
	r.Once("next", nil, harness.Succeed)
	require.Equal(t, rebase.StatusSucceeded, r.Status(next))
}

func TestUniqueForKeepsTheKeyOfAnExpiredJob(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	o := &options{IdempotencyKey: "k", ExpiresIn: time.Hour, UniqueFor: 2 * time.Hour}
	pass(r, r.Enqueue("t", o))
	require.True(t, r.Offer("t", o).Duplicate)
	r.Exec(`select rebase.enqueue_many('[{"task": "t", "idempotency_key": "k", "expires_in": "1 h", "unique_for": "2 h"}]')`)
	require.Equal(t, 1, r.Jobs())
}

func TestAnExpiredJobPreventsNoSlotOfAScheduleWithNoOverlap(t *testing.T) {
	t.Parallel()
	harness.AvoidClockBoundary()
	r := harness.NewRig(t)
	s := rebase.Schedule{ID: "s", Every: time.Hour, Task: "t", ExpiresIn: 9 * time.Hour, NoOverlap: true}
	require.NoError(t, r.Q.SetSchedule(t.Context(), s))
	fire := func() {
		r.Exec(`update rebase.schedules set next_slot = next_slot - interval '1 h', next_run_at = next_run_at - interval '1 h',
			last_slot = last_slot - interval '1 h'`)
		r.Exec(`delete from rebase.schedule_slots; update rebase.jobs set idempotency_key = null, key_hash = null`) // the slot repeats
		r.Fired()
	}
	fire()
	fire()
	require.Equal(t, 1, r.Jobs())
	require.Equal(t, 1, harness.Ask[int](r, `select missed from rebase.schedules`))
	r.Exec(`update rebase.jobs set expires_at = now()`)
	fire()
	require.Equal(t, 2, r.Jobs())
}
