package batch_test

// Guarantee 23: a bad job makes no other job of its batch a dead letter.

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func isBad(n int) bool { return n%100 == 50 }

func TestOnlyTheBadJobsBecomeDeadLetters(t *testing.T) {
	t.Parallel()
	makesPermanent := func(next rebase.Handler) rebase.Handler {
		return func(ctx context.Context, job *rebase.Job) error {
			if err := next(ctx, job); err != nil {
				return rebase.Permanent(err)
			}
			return nil
		}
	}
	for name, c := range map[string]struct {
		fail       func() error
		middleware []rebase.Middleware
		status     rebase.Status
	}{
		"an error":                  {fail: func() error { return harness.ErrBoom }, status: rebase.StatusFailed},
		"Permanent":                 {fail: func() error { return rebase.Permanent(harness.ErrBoom) }, status: rebase.StatusFailed},
		"Permanent from middleware": {fail: func() error { return harness.ErrBoom }, middleware: []rebase.Middleware{makesPermanent}, status: rebase.StatusFailed},
		"ErrCancelled":              {fail: func() error { return rebase.ErrCancelled }, status: rebase.StatusCancelled},
		"a panic":                   {fail: func() error { panic("bad") }, status: rebase.StatusFailed},
		"runtime.Goexit":            {fail: func() error { runtime.Goexit(); return nil }, status: rebase.StatusFailed},
	} {
		t.Run(name, func(t *testing.T) {
			pgtest.InCheckExcept(t, "an error", "Permanent")
			jobs := harness.Rounds(400, 2000)
			f := setUp(t, jobs)
			f.Start(f.worker(&rebase.WorkerOptions{Middleware: c.middleware}, &rebase.BatchOptions{Size: jobs / 4}, func(_ context.Context, b batch) error {
				if slices.ContainsFunc(harness.Payloads(b), isBad) {
					return c.fail()
				}
				return nil
			}))
			f.await(unfinished, 0)
			require.Equal(t, jobs-jobs/100, f.Count(`status = 'succeeded'`))
			require.Equal(t, jobs/100, f.Count(`status = $1 and payload::int % 100 = 50`, string(c.status)))
		})
	}
}

func TestAPayloadThatCannotBeDecodedFailsAlone(t *testing.T) {
	t.Parallel()
	f := setUp(t, 2000)
	f.Exec(`update rebase.jobs set payload = '"no number"' where payload::int % 100 = 50`)
	f.Start(f.worker(nil, &rebase.BatchOptions{Size: 500}, succeed))
	f.await(unfinished, 0)
	require.Equal(t, 1980, f.Count(`status = 'succeeded' and attempts = 1`))
	require.Equal(t, 20, f.Count(`status = 'failed' and last_error like 'decode payload%'`))
}

func TestRetriesRunInEverSmallerBatchesWithoutFirstAttempts(t *testing.T) {
	t.Parallel()
	for most, sizes := range map[int][]int{2: {100, 1}, 3: {100, 10, 1}, 1000: {100, 32, 10, 3, 1, 1}} {
		t.Run(fmt.Sprint(most, " attempts"), func(t *testing.T) {
			t.Parallel()
			f := setUp(t, 0)
			f.enqueue(100*len(sizes), func(int) *rebase.EnqueueOptions { return &rebase.EnqueueOptions{MaxAttempts: most} })
			f.Exec(`update rebase.jobs set attempts = payload::int % $1`, len(sizes))
			f.runOnce(f.worker(&rebase.WorkerOptions{Concurrency: 300}, nil, succeed))
			largest := make([]int, len(sizes))
			for _, b := range f.calls {
				for _, j := range b {
					largest[j.Job.Attempts-1] = max(largest[j.Job.Attempts-1], len(b))
					require.Equal(t, sizes[b[0].Job.Attempts-1], sizes[j.Job.Attempts-1])
				}
			}
			require.Equal(t, sizes, largest)
		})
	}
}

func TestARetryGoesBeforeTheFirstAttemptsOfItsClaim(t *testing.T) {
	t.Parallel()
	f := setUp(t, 100)
	f.Exec(`update rebase.jobs set attempts = 1 where payload = '50'`)
	f.runOnce(f.worker(nil, &rebase.BatchOptions{Concurrency: 1}, succeed))
	require.Equal(t, []int{50}, harness.Payloads(f.calls[0]))
}

func TestAFailedCallLogsOneLine(t *testing.T) {
	t.Parallel()
	const failed = "an attempt failed"
	later := &rebase.WorkerOptions{Backoff: harness.At(time.Hour)}
	t.Run("an error", func(t *testing.T) {
		t.Parallel()
		f := setUp(t, 100)
		f.runOnce(f.worker(later, nil, func(_ context.Context, b batch) error {
			b[0].Err = errors.New("its own")
			b[1].Err = errors.New("its own")
			return harness.ErrBoom
		}))
		require.Len(t, f.Log.Matching(failed, "boom"), 1)
		require.Len(t, f.Log.Matching(failed, "boom", "batch_size=100"), 1)
		require.Len(t, f.Log.Matching(failed, "its own"), 2)
	})
	t.Run("a timeout", func(t *testing.T) {
		t.Parallel()
		f := setUp(t, 100)
		began := make(chan struct{})
		w := f.worker(later, nil, func(ctx context.Context, _ batch) error {
			close(began)
			<-ctx.Done()
			return nil
		})
		running := f.Start(w)
		harness.Await(t, began)
		harness.TimeOut(w)
		f.await(`status = 'pending' and attempts = 1 and last_error like 'attempt timed out%'`, 100)
		require.NoError(t, running.Stop())
		require.Len(t, f.Log.Matching("its slot is free", "batch_size=100"), 1)
		require.Len(t, f.Log.Matching("timed out"), 2)
	})
}

const childVariable = "REBASE_TEST_BATCH_CHILD"

const killer = 550 // in the second batch

func TestOnlyTheJobThatKillsItsProcessBecomesADeadLetter(t *testing.T) {
	pgtest.InCheck(t)
	jobs := harness.Rounds(600, 2000)
	f := setUp(t, jobs)
	for deaths := 0; f.Count(unfinished) > 0; deaths++ {
		require.Less(t, deaths, 10)
		child := exec.CommandContext(t.Context(), os.Args[0])
		child.Env = append(os.Environ(), childVariable+"="+pgtest.URL(t, f.Pool))
		if out, err := child.CombinedOutput(); err != nil {
			require.Equal(t, 3, child.ProcessState.ExitCode(), "%s", out)
		}
		f.Expire()
		f.Reap()
		f.Exec(`update rebase.jobs set run_at = now() where status = 'pending' and run_at > now()`)
	}
	require.Equal(t, jobs-1, f.Count(`status = 'succeeded'`))
	require.Equal(t, 1, f.Count(`status = 'failed' and payload::int = $1`, killer))
}

// runChild runs the due jobs, and exits with 3 if it meets the killer.
func runChild(url string) {
	ctx := context.Background()
	pool, err := pgxpool.New(ctx, url)
	if err != nil {
		panic(err)
	}
	w := rebase.NewWorker(rebase.New(pool, &rebase.Options{Logger: harness.Quiet()}), &rebase.WorkerOptions{NoLockFile: true})
	Index.HandleBatch(w, func(_ context.Context, b batch) error {
		if slices.Contains(harness.Payloads(b), killer) {
			os.Exit(3)
		}
		return nil
	}, &rebase.BatchOptions{Size: 500})
	if _, err := w.RunOnce(ctx); err != nil {
		panic(err)
	}
	os.Exit(0)
}

func TestARejectedClaimStopsOnlyItsJob(t *testing.T) {
	t.Parallel()
	f := setUp(t, 1000)
	f.Exec(`alter table rebase.jobs add check (status <> 'running' or payload <> '300')`)
	f.Start(f.worker(nil, &rebase.BatchOptions{Size: 500}, succeed))
	f.await(`status = 'succeeded' and attempts = 1`, 999)
}
