package rebasetest_test

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/rebasetest"
)

var errBadImage = errors.New("bad image")

// inBoth runs a test with a transaction and with a pool. Jobs with the payloads 0 to n-1 are due.
func inBoth(t *testing.T, n int, test func(b *bench, db rebasetest.DB)) {
	t.Parallel()
	for _, name := range []string{"transaction", "pool"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := newBench(t)
			for i := range n {
				_, err := resize.EnqueueTx(t.Context(), b.queue, b.tx, i, nil)
				require.NoError(t, err)
			}
			if name == "transaction" {
				test(b, b.tx)
				return
			}
			require.NoError(t, b.tx.Commit(t.Context()))
			test(b, b.pool)
		})
	}
}

func outcomes(results []*rebasetest.Result) (all []rebase.EventKind) {
	for _, r := range results {
		all = append(all, r.Outcome)
	}
	return all
}

func TestWorkBatchRunsTheDueJobsInOneCall(t *testing.T) {
	inBoth(t, 5, func(b *bench, db rebasetest.DB) {
		var seen []int64
		// A transaction serves one goroutine at a time.
		usesDB := func(next rebase.Handler) rebase.Handler {
			return func(ctx context.Context, job *rebase.Job) error {
				seen = append(seen, job.ID)
				err := next(ctx, job)
				return errors.Join(err, pgx.BeginFunc(ctx, db, func(pgx.Tx) error { return nil }))
			}
		}
		w := rebase.NewWorker(b.queue, &rebase.WorkerOptions{Middleware: []rebase.Middleware{usesDB}})
		var calls [][]int
		resize.HandleBatch(w, func(ctx context.Context, batch rebase.Batch[int]) error {
			calls = append(calls, harness.Payloads(batch))
			if len(batch) > 1 {
				batch[1].Err = rebase.Permanent(errBadImage)
				batch[2].Err = rebase.Snooze(time.Hour)
				require.NoError(b, batch[3].Job.SetResult("small"))
			}
			return pgx.BeginFunc(ctx, db, func(tx pgx.Tx) error { return batch.CompleteTx(ctx, tx) })
		}, &rebase.BatchOptions{Size: 4})

		results := rebasetest.WorkBatch(b, db, w, resize)
		require.Equal(b, []rebase.EventKind{rebase.EventSucceeded, rebase.EventDead, rebase.EventSnoozed, rebase.EventSucceeded}, outcomes(results))
		require.ErrorIs(b, results[1].Err, errBadImage)
		require.JSONEq(b, `"small"`, string(results[3].Job.Result))
		require.Len(b, seen, 4)

		require.Equal(b, rebase.EventSucceeded, rebasetest.WorkOne(b, db, w, resize).Outcome)
		require.Equal(b, [][]int{{0, 1, 2, 3}, {4}}, calls)
	})
}

func TestWorkBatchShrinksTheCallsOfRetriesAsAWorkerDoes(t *testing.T) {
	inBoth(t, 9, func(b *bench, db rebasetest.DB) {
		w := rebase.NewWorker(b.queue, nil)
		var sizes []int
		resize.HandleBatch(w, func(_ context.Context, batch rebase.Batch[int]) error {
			sizes = append(sizes, len(batch))
			if slices.Contains(harness.Payloads(batch), 4) {
				return rebase.Permanent(errBadImage)
			}
			return nil
		}, &rebase.BatchOptions{Size: 9})
		var results []*rebasetest.Result
		for range 3 {
			results = rebasetest.WorkBatch(b, db, w, resize)
			rebasetest.Advance(b, db, time.Minute)
		}
		require.Equal(b, []int{9, 3, 3, 3, 1, 1, 1}, sizes)
		require.ElementsMatch(b, []rebase.EventKind{rebase.EventSucceeded, rebase.EventDead, rebase.EventSucceeded}, outcomes(results))
	})
}

func TestWorkBatchReportsAPanicAndAPayloadThatCannotBeDecoded(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	for _, payload := range []any{"no number", 1, 2, "no number"} {
		_, err := b.queue.EnqueueTx(t.Context(), b.tx, string(resize), payload, nil)
		require.NoError(t, err)
	}
	w := rebase.NewWorker(b.queue, nil)
	resize.HandleBatch(w, func(_ context.Context, batch rebase.Batch[int]) error { panic(len(batch)) }, nil)
	results := rebasetest.WorkBatch(t, b.tx, w, resize)
	require.Len(t, results, 4)
	for i, text := range []string{"decode payload", "panic: 2", "panic: 2", "decode payload"} {
		require.ErrorContains(t, results[i].Err, text)
	}
}

func TestWorkBatchFailsTheTestIfItCannotRunABatch(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	w := b.worker(fine, nil)
	var test rebasetest.TB
	resize.HandleBatch(w, func(context.Context, rebase.Batch[int]) error {
		test.Fatalf("the function has ended the test")
		return nil
	}, nil)
	workBatch := func(t rebasetest.TB) {
		test = t
		rebasetest.WorkBatch(t, b.tx, w, resize)
	}
	require.Contains(t, b.failure(func(t rebasetest.TB) { rebasetest.WorkBatch(t, b.tx, w, sendMail) }), "not registered with HandleBatch; call WorkOne")
	require.Contains(t, b.failure(workBatch), `no job of task "resize" is enqueued`)
	_, err := b.queue.EnqueueManyTx(t.Context(), b.tx, []rebase.Item{resize.Item(1, nil), resize.Item(2, nil)})
	require.NoError(t, err)
	require.Equal(t, "the function has ended the test", b.failure(workBatch))
}

func TestWorkBatchSortsEachCallAndKeepsLanesApartWithByLane(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	for n, lane := range []string{"a", "b", "a", "b"} {
		_, err := resize.EnqueueTx(t.Context(), b.queue, b.tx, n, &rebase.EnqueueOptions{Lane: lane})
		require.NoError(t, err)
	}
	_, err := b.tx.Exec(t.Context(), `update rebase.jobs set run_at = now() - id * interval '1 hour'`)
	require.NoError(t, err)
	w := rebase.NewWorker(b.queue, nil)
	var calls [][]int
	resize.HandleBatch(w, func(_ context.Context, batch rebase.Batch[int]) error {
		calls = append(calls, harness.Payloads(batch))
		return nil
	}, &rebase.BatchOptions{ByLane: true})
	var payloads []string
	for _, r := range rebasetest.WorkBatch(t, b.tx, w, resize) {
		payloads = append(payloads, string(r.Job.Payload))
	}
	require.Equal(t, [][]int{{1, 3}, {0, 2}}, calls)
	require.Equal(t, []string{"3", "2", "1", "0"}, payloads, "the results are in the order in which the jobs became due")
}

func TestWorkBatchRunsAJobWhoseMiddlewareWaitsForAnotherJob(t *testing.T) {
	inBoth(t, 20, func(b *bench, db rebasetest.DB) {
		slots := make(chan struct{}, 3)
		limit := func(next rebase.Handler) rebase.Handler {
			return func(ctx context.Context, job *rebase.Job) error {
				slots <- struct{}{}
				defer func() { <-slots }()
				return next(ctx, job)
			}
		}
		w := rebase.NewWorker(b.queue, &rebase.WorkerOptions{Middleware: []rebase.Middleware{limit}})
		var sizes []int
		resize.HandleBatch(w, func(_ context.Context, batch rebase.Batch[int]) error {
			sizes = append(sizes, len(batch))
			return nil
		}, nil)
		require.Equal(b, slices.Repeat([]rebase.EventKind{rebase.EventSucceeded}, 20), outcomes(rebasetest.WorkBatch(b, db, w, resize)))
		require.Equal(b, 3, sizes[0])
	})
}

func TestAMiddlewareCanEndTheTestInWorkBatch(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	var test rebasetest.TB
	endsTest := func(next rebase.Handler) rebase.Handler {
		return func(ctx context.Context, job *rebase.Job) error {
			if string(job.Payload) == "2" {
				test.Fatalf("the middleware has ended the test")
			}
			return next(ctx, job)
		}
	}
	w := rebase.NewWorker(b.queue, &rebase.WorkerOptions{Middleware: []rebase.Middleware{endsTest}})
	resize.HandleBatch(w, func(context.Context, rebase.Batch[int]) error { return nil }, nil)
	_, err := b.queue.EnqueueManyTx(t.Context(), b.tx, []rebase.Item{resize.Item(1, nil), resize.Item(2, nil)})
	require.NoError(t, err)
	require.Equal(t, "the middleware has ended the test", b.failure(func(t rebasetest.TB) {
		test = t
		rebasetest.WorkBatch(t, b.tx, w, resize)
	}))
}

// A statementCounter counts the statements of a pool.
type statementCounter struct {
	harness.RoundTracer
	statements *int
}

func (c statementCounter) TraceQueryStart(ctx context.Context, _ *pgx.Conn, _ pgx.TraceQueryStartData) context.Context {
	*c.statements++
	return ctx
}

func TestTheStatementsOfWorkBatchDoNotGrowWithItsJobs(t *testing.T) {
	t.Parallel()
	statementsFor := func(jobs int) (n int) {
		r := harness.NewRig(t)
		r.EnqueueMany(string(resize), jobs, nil)
		counted := r.Another(func(c *pgxpool.Config) {
			c.ConnConfig.Tracer = statementCounter{func(_ *pgx.Conn, round []*pgx.QueuedQuery) { n += len(round) }, &n}
		})
		w := rebase.NewWorker(counted.Q, nil)
		rebase.Task[any](resize).HandleBatch(w, func(context.Context, rebase.Batch[any]) error { return nil }, nil)
		require.Len(t, rebasetest.WorkBatch(t, counted.Pool, w, resize), jobs)
		t.Log(n, "statements for", jobs, "jobs")
		return n
	}
	require.Equal(t, statementsFor(2), statementsFor(100))
}
