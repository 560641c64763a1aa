package main

// With a database, batches wait for an hour, so they run only when they are full. The tests of time need no database.

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func TestMain(m *testing.M) { pgtest.Main(m) }

func TestAllDocumentsExceptTheEmptyOneAreIndexed(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	var out bytes.Buffer
	require.NoError(t, run(ctx, pgtest.URL(t, pgtest.New(t)), &out, pgtest.Logger(t)))
	require.Contains(t, out.String(), "\n249 of 250 documents are indexed\n")
}

// indexAll runs a job for each text in batches of ten, and returns the ended jobs and the rows of the index.
func indexAll(t *testing.T, texts []string, f func(context.Context, *pgxpool.Pool, []*Member[string]) error) (jobs []*rebase.Job, rows []string) {
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	pool := pgtest.New(t)
	_, err := pool.Exec(ctx, schema)
	require.NoError(t, err)
	queue := rebase.New(pool, &rebase.Options{Logger: pgtest.Logger(t)})
	var items []rebase.Item
	for _, text := range texts {
		items = append(items, Index.Item(text, nil))
	}
	made, err := queue.EnqueueMany(ctx, items)
	require.NoError(t, err)

	worker := rebase.NewWorker(queue, &rebase.WorkerOptions{Concurrency: 20, Backoff: func(int) time.Duration { return 0 }})
	Index.Handle(worker, Batched(10, time.Hour, func(ctx context.Context, members []*Member[string]) error {
		return f(ctx, pool, members)
	}), nil)
	working, stop := context.WithCancel(ctx)
	stopped := make(chan error, 1)
	go func() { stopped <- worker.Run(working) }()
	defer func() {
		stop()
		require.NoError(t, <-stopped)
	}()
	for _, m := range made {
		job, err := queue.Wait(ctx, m.ID)
		require.NoError(t, err)
		jobs = append(jobs, job)
	}
	require.NoError(t, pool.QueryRow(ctx, `select array_agg(text) from rebase_batch.search`).Scan(&rows))
	return jobs, rows
}

func documents(n int) (texts []string) {
	for i := range n {
		texts = append(texts, fmt.Sprint("document ", i))
	}
	return texts
}

func TestEachEffectHappensOnceDespiteAPanicAndAFailingItem(t *testing.T) {
	t.Parallel()
	texts := documents(50)
	texts[0] = ""
	var panicked atomic.Bool
	jobs, rows := indexAll(t, texts, func(ctx context.Context, pool *pgxpool.Pool, members []*Member[string]) error {
		return pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
			if err := index(ctx, tx, members); err != nil {
				return err
			}
			for _, m := range members {
				if m.Err != nil {
					return nil // after a panic, only nine of these jobs would run again, and fill no batch
				}
			}
			if !panicked.Swap(true) {
				panic("before the commit")
			}
			return nil
		})
	})
	require.ElementsMatch(t, texts[1:], rows)
	require.Equal(t, []any{rebase.StatusFailed, 1, "the document is empty"}, []any{jobs[0].Status, jobs[0].Attempts, jobs[0].LastError})
	retried := 0
	for _, job := range jobs[1:] {
		require.Equal(t, rebase.StatusSucceeded, job.Status)
		if job.Attempts > 1 {
			require.Contains(t, job.LastError, "before the commit")
			retried++
		}
	}
	require.Equal(t, 10, retried)
}

func TestACancelledMemberHasNoEffectAndStopsNoOther(t *testing.T) {
	t.Parallel()
	jobs, rows := indexAll(t, documents(10), func(ctx context.Context, pool *pgxpool.Pool, members []*Member[string]) error {
		if err := rebase.New(pool, nil).Cancel(ctx, members[0].Job.ID, "no longer wanted"); err != nil {
			return err
		}
		return pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error { return index(ctx, tx, members) })
	})
	var succeeded []string
	for i, job := range jobs {
		if job.Status == rebase.StatusSucceeded {
			succeeded = append(succeeded, fmt.Sprint("document ", i))
		}
	}
	require.Len(t, rows, 9)
	require.ElementsMatch(t, succeeded, rows)
}

func TestABatchHasOneLaneAndRunsWhenItIsFullOrItsTimeIsUp(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		batches := make(chan string, 5)
		handle := Batched(3, time.Second, func(_ context.Context, members []*Member[int]) error {
			batches <- fmt.Sprint(len(members), " of ", members[0].Job.Lane, " after ", time.Since(began))
			return nil
		})
		var all sync.WaitGroup
		for _, lane := range []string{"a", "b", "a", "a", "a"} {
			all.Go(func() { _ = handle(t.Context(), &rebase.Job{Lane: lane}, 0) })
		}
		all.Wait()
		require.ElementsMatch(t, []string{"3 of a after 0s", "1 of a after 1s", "1 of b after 1s"}, []string{<-batches, <-batches, <-batches})
	})
}

func TestTheContextOfABatchEndsWithThatOfItsLastMember(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		handle := Batched(2, time.Hour, func(ctx context.Context, _ []*Member[int]) error {
			<-ctx.Done()
			return ctx.Err()
		})
		errs := make(chan error, 2)
		join := func() context.CancelFunc {
			ctx, cancel := context.WithCancel(t.Context())
			go func() { errs <- handle(ctx, &rebase.Job{}, 0) }()
			synctest.Wait()
			return cancel
		}
		cancelFirst, cancelSecond := join(), join()
		cancelFirst()
		synctest.Wait()
		require.Empty(t, errs)
		cancelSecond()
		require.ErrorIs(t, <-errs, context.Canceled)
		require.ErrorIs(t, <-errs, context.Canceled)
	})
}

func TestNoMemberSucceedsIfTheFunctionFailsOrDoesNotReturn(t *testing.T) {
	t.Parallel()
	for want, f := range map[string]func() error{
		"the index is down": func() error { return errors.New("the index is down") },
		"did not return":    func() error { runtime.Goexit(); return nil },
	} {
		synctest.Test(t, func(t *testing.T) {
			handle := Batched(2, time.Hour, func(context.Context, []*Member[int]) error { return f() })
			go func() { _ = handle(t.Context(), &rebase.Job{}, 0) }()
			synctest.Wait()
			require.ErrorContains(t, handle(t.Context(), &rebase.Job{}, 0), want)
		})
	}
}
