package batch_test

// Batches together with the other features of the queue.

import (
	"context"
	"crypto/rand"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// ends are the two ways in which the jobs of a call succeed.
var ends = map[string]func(*fixture, context.Context, batch) error{
	"nil":        func(*fixture, context.Context, batch) error { return nil },
	"CompleteTx": (*fixture).complete,
}

func TestRatesCountJobs(t *testing.T) {
	t.Parallel()
	daily := func(jobs int) rebase.Rate { return rebase.Rate{Jobs: jobs, Per: 24 * time.Hour, Burst: jobs} }
	for name, c := range map[string]struct {
		options rebase.TaskOptions
		limits  rebase.Limits
	}{
		"Rate":      {options: rebase.TaskOptions{Rate: daily(60)}},
		"LaneRate":  {options: rebase.TaskOptions{LaneRate: daily(20)}},
		"SetLimits": {limits: rebase.Limits{Task: string(Index), Rate: daily(60)}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := setUp(t, 0)
			f.enqueue(300, inLanes(3))
			if c.limits.Task != "" {
				require.NoError(t, f.Q.SetLimits(t.Context(), c.limits))
			}
			for range 2 { // the second worker finds no token
				w := f.worker(nil, &rebase.BatchOptions{TaskOptions: c.options}, succeed)
				w.Register("other", harness.Succeed, nil)
				other := f.Enqueue("other", nil)
				running := f.Start(w)
				f.await(`task = 'index' and status = 'succeeded'`, 60)
				f.Ends(other, rebase.StatusSucceeded)
				require.NoError(t, running.Stop())
			}
			require.Greater(t, slices.Max(f.sizes()), 50, "only the first claim, which measures the jobs, is small")
			require.Equal(t, 240, f.Count(`status = 'pending' and runs = 0`))
		})
	}
}

func TestABatchHasOnePriorityAndTheHighestGoesFirst(t *testing.T) {
	t.Parallel()
	f := setUp(t, 0)
	f.enqueue(300, inLanes(2))
	options := &rebase.BatchOptions{LanePriorities: map[string]int{"0": -1, "1": 1}}
	w := f.worker(&rebase.WorkerOptions{Concurrency: 1}, options, succeed)
	f.Enqueue("plain", nil)
	w.Register("plain", func(_ context.Context, job *rebase.Job) error { return job.SetResult(f.sizes()) }, nil)
	f.runOnce(w)
	var calls []string
	for _, b := range f.calls {
		lane := b[0].Job.Lane
		require.False(t, slices.ContainsFunc(b, func(j *rebase.BatchJob[int]) bool { return j.Job.Lane != lane }))
		calls = append(calls, fmt.Sprint(len(b), " of lane ", lane))
	}
	require.Equal(t, []string{"100 of lane 1", "50 of lane 1", "100 of lane 0", "50 of lane 0"}, calls)
	require.JSONEq(t, "[100, 50]", harness.Ask[string](f.Rig, `select result::text from rebase.details`), "the calls before the plain job")
}

func TestAConcurrencyGroupCountsACallLikeAPlainJob(t *testing.T) {
	t.Parallel()
	f := setUp(t, 100)
	began, end := make(chan struct{}, 10), make(chan struct{})
	block := func() error {
		began <- struct{}{}
		<-end
		return nil
	}
	group := rebase.TaskOptions{ConcurrencyGroup: "index", Concurrency: 2}
	w := f.worker(nil, &rebase.BatchOptions{TaskOptions: group}, func(context.Context, batch) error { return block() })
	w.Register("plain", func(context.Context, *rebase.Job) error { return block() }, &group)
	w.Register("other", harness.Succeed, nil)
	f.Start(w)
	harness.Await(t, began)
	f.Enqueue("plain", nil)
	harness.Await(t, began)

	f.Enqueue("plain", nil)
	f.enqueue(100, inLanes(0))
	f.Ends(f.Enqueue("other", nil), rebase.StatusSucceeded) // the worker has had its chance
	require.Empty(t, began)
	close(end)
	f.await(`status = 'succeeded' and attempts = 1`, 203)
	require.Equal(t, []int{100, 100}, f.sizes())
}

func TestABatchHasOnlyTheNextJobOfEachSequence(t *testing.T) {
	t.Parallel()
	const sequences, length = 20, 4
	for name, end := range ends {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := setUp(t, 0)
			f.Effects()
			f.enqueue(sequences*length, func(n int) *rebase.EnqueueOptions {
				return &rebase.EnqueueOptions{Sequence: fmt.Sprint(n % sequences)}
			})
			f.Start(f.worker(nil, nil, func(ctx context.Context, b batch) error {
				for _, j := range b {
					switch {
					case f.Count(`payload::int = $1 and status <> 'succeeded'`, j.Payload-sequences) > 0:
						j.Err = rebase.Permanent(fmt.Errorf("job %d has begun before its turn", j.Payload))
					case j.Payload == 7 && j.Job.Attempts == 1:
						j.Err = harness.ErrBoom
					}
				}
				return end(f, ctx, b)
			}))
			f.await(`status = 'succeeded'`, sequences*length)
			require.Greater(t, slices.Max(f.sizes()), 1)
		})
	}
}

func TestParentsAndChildrenRunInBatchesAndKeepTheirOrder(t *testing.T) {
	pgtest.InRaceCheck(t)
	t.Parallel()
	const families = 20
	for name, end := range ends {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := setUp(t, 0)
			f.Effects()
			f.enqueue(families, func(n int) *rebase.EnqueueOptions {
				return harness.Above(Index.Item(100+n, nil), Index.Item(200+n, nil))
			})
			f.Start(f.worker(nil, nil, func(ctx context.Context, b batch) error {
				for _, j := range b {
					sum := j.Payload
					for child, err := range f.Q.Jobs(ctx, rebase.Filter{Parent: j.Job.ID}) {
						if err != nil {
							return err
						}
						sum += harness.Ask[int](f.Rig, `select coalesce(result::int, 0) from rebase.details where id = $1`, child.ID)
					}
					j.Err = j.Job.SetResult(sum)
				}
				return end(f, ctx, b)
			}))
			f.await(`status = 'succeeded' and attempts = 1`, 3*families)
			require.Equal(t, 2*families, f.sizes()[0], "all children")
			require.Equal(t, families, f.Count(`(select result::int from rebase.details d where d.id = jobs.id) = 300 + 3 * payload::int`))
		})
	}
}

func TestAWorkflowAwaitsChildrenThatRunInABatch(t *testing.T) {
	t.Parallel()
	f := setUp(t, 0)
	f.Effects()
	w := f.worker(nil, nil, f.complete)
	w.Register("import", func(ctx context.Context, job *rebase.Job) error {
		_, err := rebase.StepTx(ctx, job, "fan out", func(ctx context.Context, tx pgx.Tx) (int, error) {
			child := Index.Item(1, &rebase.EnqueueOptions{Parent: job.ID})
			_, err := f.Q.EnqueueManyTx(ctx, tx, slices.Repeat([]rebase.Item{child}, 50))
			return 0, err
		})
		if err != nil {
			return err
		}
		if err := job.AwaitChildren(ctx); err != nil {
			return err
		}
		return job.SetResult(harness.Ask[int](f.Rig, `select count(*)::int from effects`))
	}, nil)
	f.Start(w)
	require.JSONEq(t, "50", string(f.Ends(f.Enqueue("import", nil), rebase.StatusSucceeded).Result))
}

func TestAReplacementRunsAfterTheCallThatHasItsKey(t *testing.T) {
	t.Parallel()
	for name, end := range ends {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := setUp(t, 0)
			f.Effects()
			keyed := func(n int) *rebase.EnqueueOptions { return harness.Replaced(fmt.Sprint(n)) }
			f.enqueue(50, keyed)
			_, resume := f.pauseFirstCall(func(ctx context.Context, b batch) error { return end(f, ctx, b) })
			f.enqueue(50, keyed)
			resume()
			f.await(`status = 'succeeded' and attempts = 1`, 100)
		})
	}
}

func TestLargeAndSmallJobsArriveWholeInCallsOfAtMost4MiB(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	const Large rebase.Task[string] = "large"
	r := harness.NewRig(t)
	var random strings.Builder // the server cannot compress it
	for random.Len() < 500_000 {
		random.WriteString(rand.Text())
	}
	for range 30 {
		_, err := r.Q.EnqueueMany(t.Context(), []rebase.Item{Large.Item(random.String(), nil), Large.Item("small", nil)})
		require.NoError(t, err)
	}
	w := r.Worker(nil)
	sizes := make(chan int, 60)
	Large.HandleBatch(w, func(ctx context.Context, b rebase.Batch[string]) error {
		size := 0
		for _, j := range b {
			size += len(j.Payload)
			if j.Payload != "small" && j.Payload != random.String() {
				return harness.ErrBoom
			}
		}
		sizes <- size
		return pgx.BeginFunc(ctx, r.Pool, func(tx pgx.Tx) error { return b.CompleteTx(ctx, tx) })
	}, nil)
	r.Start(w)
	r.Until(func() bool { return r.Count(`status = 'succeeded' and attempts = 1`) == 60 }, "all jobs have succeeded")
	largest := 0
	for range len(sizes) {
		largest = max(largest, <-sizes)
	}
	require.LessOrEqual(t, largest, 4<<20)
	require.Greater(t, largest, 2<<20)
}

func TestNoCallGetsAnExpiredJob(t *testing.T) {
	t.Parallel()
	f := setUp(t, 0)
	f.enqueue(300, func(int) *rebase.EnqueueOptions { return &rebase.EnqueueOptions{ExpiresIn: time.Hour} })
	f.Exec(`update rebase.jobs set expires_at = now() where payload::int % 2 = 0`)
	f.Start(f.worker(nil, &rebase.BatchOptions{Concurrency: 1}, func(_ context.Context, b batch) error {
		if slices.ContainsFunc(harness.Payloads(b), func(n int) bool { return n%2 == 0 }) {
			return harness.ErrBoom
		}
		return nil
	}))
	f.await(unfinished, 0)
	require.Equal(t, 150, f.Count(`status = 'succeeded' and attempts = 1 and payload::int % 2 = 1`))
	require.Equal(t, 150, f.Count(`status = 'cancelled' and last_error = 'expired' and attempts = 0`))
}

func TestAJobThatExpiresDuringItsCallCanSucceedButGetsNoRetry(t *testing.T) {
	t.Parallel()
	f := setUp(t, 0)
	f.Effects()
	f.enqueue(100, func(int) *rebase.EnqueueOptions { return &rebase.EnqueueOptions{ExpiresIn: time.Hour} })
	_, resume := f.pauseFirstCall(func(ctx context.Context, b batch) error {
		b[7].Err = harness.ErrBoom
		return f.complete(ctx, b)
	})
	f.Exec(`update rebase.jobs set expires_at = now()`)
	resume()
	f.await(unfinished, 0)
	require.Equal(t, 99, f.Count(doneOnce))
	require.Equal(t, 1, f.Count(`status = 'cancelled' and last_error = 'expired' and attempts = 1`))
	require.Equal(t, []int{100}, f.sizes())
}

func TestExpiredJobsDoNotDelayABacklogByTheInterval(t *testing.T) {
	t.Parallel()
	f := setUp(t, 0)
	f.enqueue(500, func(int) *rebase.EnqueueOptions { return &rebase.EnqueueOptions{ExpiresIn: time.Hour} })
	f.Exec(`update rebase.jobs set expires_at = now() where payload::int < 250`)
	f.Start(f.worker(nil, &rebase.BatchOptions{Concurrency: 1, Interval: time.Minute}, succeed))
	f.await(`status = 'succeeded'`, 250)
}
