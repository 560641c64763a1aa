package claimer_test

// Floors: while an old snapshot is held, claims start above the dead index entries. A floor is
// a hint, and the tests are about what it must not do: hide a job that comes in below it,
// outlive its reason, or survive a clock that is set back.

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/internal/test/stepper"
)

// holdSnapshot keeps dead rows from being removed until it is released.
func holdSnapshot(t *testing.T, pool *pgxpool.Pool) (release func()) {
	tx, err := pool.BeginTx(t.Context(), pgx.TxOptions{IsoLevel: pgx.RepeatableRead})
	require.NoError(t, err)
	_, err = tx.Exec(t.Context(), "select from rebase.jobs limit 1")
	require.NoError(t, err)
	release = func() { _ = tx.Rollback(context.Background()) }
	t.Cleanup(release)
	return release
}

// bury makes n jobs that have come and gone at the head of the task's lane.
func bury(t *testing.T, pool *pgxpool.Pool, n int) {
	_, err := pool.Exec(t.Context(), "insert into rebase.jobs (task, run_at) select 'floored', now() - interval '1 day' from generate_series(1, $1::int)", n)
	require.NoError(t, err)
	_, err = pool.Exec(t.Context(), "update rebase.jobs set status = 'succeeded', finished_at = now() where run_at < now() - interval '23 hours'")
	require.NoError(t, err)
}

// The floor follows claims: a full one sets it exactly, also downwards; a short one only
// raises it. It stays behind the clock by the time that commits may be out of order.
func TestAFloorFollowsTheClaimsOfItsLane(t *testing.T) {
	t.Parallel()
	floor := harness.NewStepper(t, pgtest.New(t), nil, "floored").Floor("floored", "")
	now := time.Now()
	ago := func(d time.Duration) time.Time { return now.Add(-d) }
	floor.Advance(ago(time.Minute), 7, 10, true, now)
	at, _ := floor.Start()
	require.Zero(t, at, "a floor that is not in use")
	floor.Use()
	start := func() (time.Time, int64) { return floor.Start() }
	expect := func(wantAt time.Time, wantID int64) {
		t.Helper()
		at, id := start()
		require.Equal(t, wantAt, at)
		require.Equal(t, wantID, id)
	}
	expect(ago(time.Minute), 7)
	floor.Advance(ago(time.Hour), 3, 10, true, now) // a full claim of older jobs
	expect(ago(time.Hour), 3)
	floor.Advance(ago(2*time.Hour), 1, 2, false, now) // a short one shows only that there were no other jobs
	expect(ago(time.Hour), 3)
	floor.Advance(ago(time.Hour), 9, 2, false, now) // one run_at for many ids: the pair counts
	expect(ago(time.Hour), 9)
	floor.Advance(now, 20, 10, true, now)
	expect(ago(50*time.Millisecond), 0)
}

// The clock was set back, so every new job lies below the floor. The poll before a sleep starts
// at the head and finds them, and the floor is removed.
func TestAFloorAboveTheClockHidesNothing(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t)
	s := harness.NewStepper(t, pool, nil, "floored")
	floor := s.Floor("floored", "")
	floor.Use()
	future := time.Now().Add(time.Hour) // as it was before the failover
	floor.Advance(future, 1, 10, true, future.Add(time.Minute))
	harness.EnqueueMany(t, pool, "floored", 20, nil)

	holds, err := s.Claim("floored", 5, false, false)
	require.NoError(t, err)
	require.Empty(t, holds, "the floor is in use")
	holds, err = s.IdleClaim("floored", 100) // a short one, which by itself never lowers a floor
	require.NoError(t, err)
	require.Len(t, holds, 20)
	harness.EnqueueMany(t, pool, "floored", 15, nil)
	holds, err = s.Claim("floored", 100, false, false)
	require.NoError(t, err)
	require.Len(t, holds, 15)
}

// A floor is set when polling at the head becomes expensive, and removed when the snapshot is
// gone.
func TestAFloorEndsWithTheSnapshotThatMadeItNecessary(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	pool := pgtest.New(t)
	_, err := pool.Exec(t.Context(), "alter table rebase.jobs set (autovacuum_enabled = off)")
	require.NoError(t, err)
	s := harness.NewStepper(t, pool, nil, "floored")
	floor := s.Floor("floored", "")
	release := holdSnapshot(t, pool)
	bury(t, pool, 20_000)
	harness.EnqueueMany(t, pool, "floored", 10, nil)
	_, err = s.Claim("floored", 5, false, false)
	require.NoError(t, err)
	require.False(t, floor.InUse())
	_, err = s.LookAtHead(floor)
	require.NoError(t, err)
	require.True(t, floor.InUse(), "a poll over 20,000 dead entries takes more than 1 ms")

	release()
	require.Eventually(t, func() bool {
		_, err := pool.Exec(t.Context(), "vacuum rebase.jobs")
		require.NoError(t, err)
		_, err = s.LookAtHead(floor)
		require.NoError(t, err)
		return !floor.InUse()
	}, 30*time.Second, 50*time.Millisecond)
	holds, err := s.Claim("floored", 100, false, false)
	require.NoError(t, err)
	require.Len(t, holds, 5)
}

// A claim from the floor passes over a job below it. A poll at the head finds the job, and it
// is claimed by its id.
func TestAHeadLookFindsWhatLiesBelowTheFloor(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t)
	s := harness.NewStepper(t, pool, nil, "floored")
	floor := s.Floor("floored", "")
	harness.EnqueueMany(t, pool, "floored", 10, &rebase.EnqueueOptions{RunAt: time.Now().Add(-time.Minute)})
	_, err := s.Claim("floored", 5, false, false)
	require.NoError(t, err)
	floor.Use()
	late := harness.EnqueueMany(t, pool, "floored", 1, &rebase.EnqueueOptions{RunAt: time.Now().Add(-time.Hour)})

	holds, err := s.Claim("floored", 3, false, false)
	require.NoError(t, err)
	require.Len(t, holds, 3)
	for _, h := range holds {
		require.NotEqual(t, late[0], h.Job().ID)
	}
	found, err := s.LookAtHead(floor)
	require.NoError(t, err)
	require.True(t, found)
	holds, err = s.Claim("floored", 3, false, false)
	require.NoError(t, err)
	require.Equal(t, late[0], holds[len(holds)-1].Job().ID)
}

// Under a held snapshot a worker gets a floor by itself, and a job that comes in
// below it runs although an endless stream keeps every claim full. Package floor tests the time between the checks.
func TestAStragglerBelowTheFloorOfABusyLaneRunsWhileTheLaneIsBusy(t *testing.T) {
	pgtest.InCheck(t)
	pgtest.Alone(t) // the time between checks is twenty times the duration of one, which parallel tests would multiply
	pool := pgtest.New(t)
	holdSnapshot(t, pool)
	bury(t, pool, 20_000)
	q := rebase.New(pool, &rebase.Options{Logger: harness.Quiet()})
	ctx, stop := context.WithCancel(t.Context())
	var begun, straggler atomic.Int64
	ran := make(chan int64, 1)
	permits := make(chan struct{}, 20_000) // the worker must not reach the end of the stream, however slowly that grows
	r := harness.NewRigWith(t, pool, &rebase.Options{Logger: harness.Quiet()})
	w := r.Worker(&rebase.WorkerOptions{Concurrency: 4, PollInterval: harness.NoPolls})
	w.Register("floored", func(_ context.Context, job *rebase.Job) error {
		n := begun.Add(1)
		if job.ID == straggler.Load() {
			ran <- n
		}
		select {
		case <-permits:
		case <-ctx.Done():
		}
		return nil
	}, nil)
	harness.EnqueueMany(t, pool, "floored", 10_000, nil) // more than a worker claims ahead
	ended := make(chan error, 1)
	go func() { ended <- w.Run(ctx) }()
	defer func() { stop(); require.NoError(t, <-ended) }()

	feed := func() { // keeps every claim full
		if len(permits) < 15_000 {
			for range harness.EnqueueMany(t, pool, "floored", 5000, nil) {
				permits <- struct{}{}
			}
		}
	}
	for deadline := time.Now().Add(time.Minute); !stepper.Of(w).FloorInUse("floored", ""); feed() {
		require.True(t, time.Now().Before(deadline), "no floor")
	}
	tx, err := pool.Begin(t.Context())
	require.NoError(t, err)
	late, err := q.EnqueueTx(t.Context(), tx, "floored", nil, nil)
	require.NoError(t, err)
	_, err = tx.Exec(t.Context(), `update rebase.jobs set run_at = now() - interval '1 hour' where id = $1`, late.ID)
	require.NoError(t, err)
	straggler.Store(late.ID)
	since := begun.Load()
	require.NoError(t, tx.Commit(t.Context()))
	r.Until(func() bool {
		feed()
		return len(ran) > 0
	}, "the straggler has run")
	t.Logf("the straggler began after %d other jobs", <-ran-since)
}
