package claimer_test

// Lanes of a task are found by themselves, share its slots fairly, and can be limited
// over all processes. Running jobs are counted from the rows, so a worker that died cannot
// leave a wrong count.

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/bridge"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// A thousand lanes of one job each, and jobs without a lane alongside them, are all run, by
// workers that were not given the names of the lanes.
func TestAThousandLanesOfOneJobEachAreDrained(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	pool := pgtest.New(t)
	q := rebase.New(pool, &rebase.Options{Logger: harness.Quiet()})
	var items []rebase.Item
	for i := range 1000 {
		items = append(items, rebase.Item{Task: "laned", Options: &rebase.EnqueueOptions{Lane: fmt.Sprintf("tenant %d", i)}})
	}
	for range 100 {
		items = append(items, rebase.Item{Task: "laned"})
	}
	done, err := q.EnqueueMany(t.Context(), items)
	require.NoError(t, err)
	var ids []int64
	for _, d := range done {
		ids = append(ids, d.ID)
	}
	count := harness.NewTally()
	harness.Drain(t, pool, harness.NewWorker(t, pool, 5, "laned", count.Handle, nil), harness.NewWorker(t, pool, 5, "laned", count.Handle, nil))
	count.Once(t, ids)
}

// A job that comes in a lane of its own doesn't wait behind the hundreds of another.
func TestALaneOfManyDoesNotDelayALaneOfOne(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	pool := pgtest.New(t)
	harness.EnqueueMany(t, pool, "laned", 300, &rebase.EnqueueOptions{Lane: "many"})
	harness.EnqueueMany(t, pool, "laned", 1, &rebase.EnqueueOptions{Lane: "one"})
	harness.EnqueueMany(t, pool, "laned", 1, nil)
	var mu sync.Mutex
	var order []string
	w := harness.NewWorker(t, pool, 2, "laned", func(_ context.Context, job *rebase.Job) error {
		harness.Pause(time.Millisecond)
		mu.Lock()
		defer mu.Unlock()
		order = append(order, job.Lane)
		return nil
	}, nil)
	n, err := w.RunOnce(t.Context())
	require.NoError(t, err)
	require.Equal(t, 302, n)
	require.Contains(t, order[:20], "one")
	require.Contains(t, order[:20], "")
}

// This also holds if the worker's earlier jobs were so quick that it claimed hundreds of them ahead.
func TestANewLaneIsNotDelayedAfterQuickJobs(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	plain, one := make(chan struct{}, 100), make(chan struct{})
	var many atomic.Int32
	r.Handle("x", &rebase.WorkerOptions{Concurrency: 2}, func(_ context.Context, job *rebase.Job) error {
		switch {
		case job.Lane == "":
			plain <- struct{}{}
		case job.Lane == "one":
			close(one)
		case many.Add(1) > 20: // keeps its slot, so the lane "one" must have started before
			<-t.Context().Done()
		}
		return nil
	})
	r.EnqueueMany("x", cap(plain), nil)
	for range cap(plain) {
		harness.Await(t, plain)
	}
	// With the delay, the jobs are committed before they are due. Only a poll from the heads finds the lane of a late
	// commit, and those polls are rare on a slow machine.
	items := make([]rebase.Item, 301)
	for i := range items {
		items[i] = rebase.Item{Task: "x", Options: &rebase.EnqueueOptions{Lane: "many", Delay: time.Second}}
	}
	items[300].Options.Lane = "one"
	_, err := r.Q.EnqueueMany(t.Context(), items)
	require.NoError(t, err)
	harness.Await(t, one)
}

// Of ten lanes that all have plenty, none gets more than its share of the claims.
func TestLanesShareTheSlots(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t)
	for i := range 10 {
		harness.EnqueueMany(t, pool, "laned", 100, &rebase.EnqueueOptions{Lane: fmt.Sprintf("lane %d", i)})
	}
	s := harness.NewStepper(t, pool, nil, "laned")
	shares := map[string]int{}
	claimed := 0
	for round := 0; claimed < 500; round++ {
		require.Less(t, round, 500)
		holds, err := s.Claim("laned", 10, false, false)
		require.NoError(t, err)
		claimed += len(holds)
		for _, h := range holds {
			shares[h.Job().Lane]++
		}
	}
	require.Len(t, shares, 10)
	for lane, n := range shares {
		require.InDelta(t, 50, n, 15, lane)
	}
}

// With LaneConcurrency 2 no lane ever has three jobs running, over two workers; every
// lane gets its two; and jobs without a lane aren't limited.
func TestLaneConcurrencyHoldsAcrossWorkers(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	pool := pgtest.New(t)
	var mu sync.Mutex
	running, most := map[string]int{}, map[string]int{}
	count := harness.NewTally()
	handler := func(ctx context.Context, job *rebase.Job) error {
		mu.Lock()
		running[job.Lane]++
		most[job.Lane] = max(most[job.Lane], running[job.Lane])
		mu.Unlock()
		_, err := pool.Exec(ctx, "select pg_sleep(0.01)")
		mu.Lock()
		running[job.Lane]--
		mu.Unlock()
		return errorOr(err, count.Handle(ctx, job))
	}
	var ids []int64
	for _, lane := range []string{"", "a", "b", "c"} {
		ids = append(ids, harness.EnqueueMany(t, pool, "laned", 40, &rebase.EnqueueOptions{Lane: lane})...)
	}
	opts := &rebase.TaskOptions{LaneConcurrency: 2}
	harness.Drain(t, pool, harness.NewWorker(t, pool, 10, "laned", handler, opts), harness.NewWorker(t, pool, 10, "laned", handler, opts))
	count.Once(t, ids)
	for _, lane := range []string{"a", "b", "c"} {
		require.Equal(t, 2, most[lane], "jobs of lane %s at the same time", lane)
	}
	require.Greater(t, most[""], 2)
}

func errorOr(a, b error) error {
	if a != nil {
		return a
	}
	return b
}

// Two claimers that claim at the same moment, over and over, don't exceed the limit together:
// only one claimer at a time counts a task's lanes.
func TestConcurrentClaimersDoNotExceedALaneLimitTogether(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t)
	harness.EnqueueMany(t, pool, "laned", 50, &rebase.EnqueueOptions{Lane: "x"})
	harness.EnqueueMany(t, pool, "laned", 50, &rebase.EnqueueOptions{Lane: "y"})
	var all sync.WaitGroup
	for range 4 {
		s := harness.NewStepper(t, pool, &rebase.TaskOptions{LaneConcurrency: 3}, "laned")
		all.Go(func() {
			for range 10 {
				if _, err := s.Claim("laned", 5, false, false); err != nil {
					t.Errorf("claim: %v", err)
				}
			}
		})
	}
	all.Wait()
	last := harness.NewStepper(t, pool, &rebase.TaskOptions{LaneConcurrency: 3}, "laned")
	for range 10 { // those before may not all have had the lock
		_, err := last.Claim("laned", 5, false, false)
		require.NoError(t, err)
	}
	require.Equal(t, map[string]int{"x": 3, "y": 3}, runningLanes(t, pool))
}

func runningLanes(t *testing.T, pool *pgxpool.Pool) map[string]int {
	lanes := map[string]int{}
	rows, err := pool.Query(t.Context(), "select lane, count(*) from rebase.jobs where status = 'running' group by lane")
	require.NoError(t, err)
	for rows.Next() {
		var lane string
		var n int
		require.NoError(t, rows.Scan(&lane, &n))
		lanes[lane] = n
	}
	require.NoError(t, rows.Err())
	return lanes
}

// A process that is frozen while it counts a task's lanes stops no claims: those of the
// task's limited lanes wait, jobs without a lane and other tasks don't.
func TestAFrozenClaimerOfLimitedLanesStopsNobodyElse(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t)
	s := harness.NewStepper(t, pool, &rebase.TaskOptions{LaneConcurrency: 3}, "laned")
	harness.EnqueueMany(t, pool, "laned", 4, &rebase.EnqueueOptions{Lane: "x"})
	frozen, err := pool.Begin(t.Context())
	require.NoError(t, err)
	_, err = frozen.Exec(t.Context(), "select pg_advisory_xact_lock(7237, hashtext('laned'))")
	require.NoError(t, err)
	harness.EnqueueMany(t, pool, "laned", 2, nil)
	holds, err := s.Claim("laned", 10, false, true)
	require.NoError(t, err)
	require.Len(t, holds, 2, "the jobs without a lane")
	require.NoError(t, frozen.Rollback(t.Context()))
	_, err = s.Claim("laned", 10, false, false)
	require.NoError(t, err)
	require.Equal(t, map[string]int{"": 2, "x": 3}, runningLanes(t, pool))
}

// A job that was reaped is also subject to its lane's limit.
func TestAReapedJobWaitsForItsLane(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t)
	s := harness.NewStepper(t, pool, &rebase.TaskOptions{LaneConcurrency: 2}, "laned")
	harness.EnqueueMany(t, pool, "laned", 2, &rebase.EnqueueOptions{Lane: "x"})
	holds, err := s.Claim("laned", 5, false, false)
	require.NoError(t, err)
	require.Len(t, holds, 2)
	crashed := harness.EnqueueMany(t, pool, "laned", 1, &rebase.EnqueueOptions{Lane: "x"})
	_, err = pool.Exec(t.Context(), "update rebase.jobs set crashes = 1 where id = $1", crashed[0])
	require.NoError(t, err)

	again, err := s.Claim("laned", 1, false, true)
	require.NoError(t, err)
	require.Empty(t, again, "the lane is full")
	s.Begin(holds[0])
	s.Finish(holds[0], nil)
	require.NoError(t, s.Record())
	again, err = s.Claim("laned", 1, false, true)
	require.NoError(t, err)
	require.Len(t, again, 1)
	require.Equal(t, crashed[0], again[0].Job().ID)
}

// A limited lane with a floor doesn't claim a job by the id that a poll at the head finds,
// because such a claim would not count the lane: it starts from its head again.
func TestAStragglerOfALimitedLaneIsClaimedUnderTheLimit(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t)
	s := harness.NewStepper(t, pool, &rebase.TaskOptions{LaneConcurrency: 2}, "laned")
	harness.EnqueueMany(t, pool, "laned", 5, &rebase.EnqueueOptions{Lane: "x"})
	holds, err := s.Claim("laned", 5, false, false)
	require.NoError(t, err)
	require.Len(t, holds, 2)
	floor := s.Floor("laned", "x")
	floor.Use()
	harness.EnqueueMany(t, pool, "laned", 1, &rebase.EnqueueOptions{Lane: "x", RunAt: time.Now().Add(-24 * time.Hour)})
	found, err := s.LookAtHead(floor)
	require.NoError(t, err)
	require.True(t, found)
	_, err = s.Claim("laned", 5, false, false)
	require.NoError(t, err)
	require.Equal(t, map[string]int{"x": 2}, runningLanes(t, pool))
}

// The worker has seen no job in a lane but the isolated one. The end of that job gives its lane another turn.
func TestTheClaimAfterAnIsolatedJobObeysLaneConcurrency(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	first := r.Enqueue("t", inLane("x"))
	r.Exec(`update rebase.jobs set crashes = 2`)
	began, proceed := make(chan int64, 6), make(chan struct{})
	defer close(proceed)
	w := r.Worker(&rebase.WorkerOptions{Concurrency: 10, PollOnly: true, PollInterval: 30 * time.Second})
	w.Register("t", func(_ context.Context, job *rebase.Job) error {
		began <- job.ID
		<-proceed
		return nil
	}, &rebase.TaskOptions{LaneConcurrency: 1})
	r.Start(w)
	require.Equal(t, first, harness.Await(t, began))
	r.Until(func() bool { _, _, next := bridge.CurrentRun(w).Claimer.Sleeping(); return next > 5*time.Second }, "the worker waits")
	r.Exec(`select rebase.enqueue('t', 'null', lane => 'x') from generate_series(1, 5)`)
	proceed <- struct{}{}
	harness.Await(t, began)
	require.Equal(t, 1, r.Count(`status = 'running'`))
}
