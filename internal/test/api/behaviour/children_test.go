package behaviour_test

// Jobs with children, results, progress and checkpoints.

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/child"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

const (
	report rebase.Task[int] = "report"
	part   rebase.Task[int] = "part"
)

func parts(n int, opts *rebase.EnqueueOptions) (items []rebase.Item) {
	for i := range n {
		items = append(items, part.Item(i, opts))
	}
	return items
}

// A parent runs once, when all children have ended, whatever their outcome, and reads their results.
func TestAParentRunsWhenAllItsChildrenHaveEnded(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	made, err := report.Enqueue(t.Context(), r.Q, 7, &rebase.EnqueueOptions{Children: parts(20, nil)})
	require.NoError(t, err)
	x, err := r.Q.Explain(t.Context(), made.ID)
	require.NoError(t, err)
	require.Equal(t, rebase.ReasonChildren, x.Reason)
	require.Contains(t, x.String(), "20 children left")
	var runs atomic.Int32
	results := map[string]int{}
	w := r.Worker(&rebase.WorkerOptions{Concurrency: 5})
	part.Handle(w, func(_ context.Context, job *rebase.Job, n int) error {
		require.NoError(t, job.SetResult("page "+strconv.Itoa(n)))
		if n == 3 {
			return rebase.Permanent(errors.New("no ink"))
		}
		return nil
	}, nil)
	report.Handle(w, func(ctx context.Context, job *rebase.Job, _ int) error {
		runs.Add(1)
		for child, err := range r.Q.Jobs(ctx, rebase.Filter{Parent: job.ID}) {
			if err != nil {
				return err
			}
			require.Equal(t, job.ID, child.Parent)
			results[string(child.Result)]++
		}
		counts, err := r.Q.Count(ctx, rebase.Filter{Parent: job.ID})
		require.Equal(t, map[rebase.Status]int{rebase.StatusSucceeded: 19, rebase.StatusFailed: 1}, counts)
		return err
	}, nil)
	n, err := w.RunOnce(t.Context())
	require.NoError(t, err)
	require.Equal(t, 21, n)
	require.EqualValues(t, 1, runs.Load())
	require.Len(t, results, 20)
	require.Equal(t, 1, results[`"page 3"`])
}

// Children can have children, and a running child can add siblings.
func TestChildrenCanHaveChildrenAndSiblings(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	inner := report.Item(2, &rebase.EnqueueOptions{Children: parts(3, nil)})
	var made rebase.Enqueued
	require.NoError(t, pgx.BeginFunc(t.Context(), r.Pool, func(tx pgx.Tx) (err error) {
		made, err = report.EnqueueTx(t.Context(), r.Q, tx, 1, harness.Above(inner))
		return err
	}))
	var order []string
	added := false
	w := r.Worker(&rebase.WorkerOptions{Concurrency: 1})
	part.Handle(w, func(ctx context.Context, job *rebase.Job, n int) error {
		order = append(order, "part")
		if !added {
			added = true
			_, err := part.Enqueue(ctx, r.Q, 50, &rebase.EnqueueOptions{Parent: r.Job(job.ID).Parent})
			return err
		}
		return nil
	}, nil)
	report.Handle(w, func(_ context.Context, _ *rebase.Job, n int) error {
		order = append(order, strconv.Itoa(n))
		return nil
	}, nil)
	_, err := w.RunOnce(t.Context())
	require.NoError(t, err)
	require.Equal(t, rebase.StatusSucceeded, r.Job(made.ID).Status)
	require.Equal(t, "part part part part 2 1", strings.Join(order, " "))
}

func TestRunOnceRunsAParentWhoseChildrenWereCancelled(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	made, err := report.Enqueue(t.Context(), r.Q, 1, &rebase.EnqueueOptions{Children: parts(3, nil)})
	require.NoError(t, err)
	n, err := r.Q.CancelAll(t.Context(), rebase.Filter{Parent: made.ID}, "not needed")
	require.NoError(t, err)
	require.Equal(t, 3, n)
	require.Equal(t, 1, r.Once("report", nil, harness.Succeed))
	require.Equal(t, rebase.StatusSucceeded, r.Job(made.ID).Status)
}

func TestOptionsOfAFamilyThatCannotWorkAreRefused(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	for field, opts := range map[string]*rebase.EnqueueOptions{
		"children": {Children: parts(1, nil), Delay: time.Second},
		"parent":   {Parent: -1},
		"task":     {Children: []rebase.Item{{Task: ""}}},
		"replace":  {Children: parts(1, &rebase.EnqueueOptions{IdempotencyKey: "k", Replace: true})},
		"debounce": {Parent: 1, IdempotencyKey: "k", Debounce: time.Second},
	} {
		_, err := report.Enqueue(t.Context(), r.Q, 1, opts)
		refused, ok := errors.AsType[*rebase.PayloadError](err)
		require.True(t, ok, "%s: %v", field, err)
		require.Equal(t, field, refused.Field)
	}
	_, err := part.Enqueue(t.Context(), r.Q, 1, &rebase.EnqueueOptions{Parent: 99})
	refused, ok := errors.AsType[*rebase.PayloadError](err)
	require.True(t, ok, "%v", err)
	require.Equal(t, "job 99 does not exist or has ended", refused.Reason)
	require.Zero(t, r.Count(`true`))
}

// Guarantee 6: jobs with children in the same batch change nothing for the others.
func TestABatchWithChildrenReplacesAndKeepsKeys(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	replace := &rebase.EnqueueOptions{IdempotencyKey: "k", Replace: true}
	unique := &rebase.EnqueueOptions{IdempotencyKey: "k", UniqueFor: time.Hour}
	for i := range 2 {
		_, err := r.Q.EnqueueMany(t.Context(), []rebase.Item{
			{Task: "report", Options: &rebase.EnqueueOptions{Children: parts(2, nil)}},
			{Task: "index", Payload: i, Options: replace},
			{Task: "charge", Payload: i, Options: unique},
		})
		require.NoError(t, err)
	}
	require.Equal(t, 1, r.Once("charge", nil, harness.Succeed))
	_, err := r.Q.Enqueue(t.Context(), "charge", 2, unique)
	require.NoError(t, err)
	require.Equal(t, 0, r.Once("charge", nil, harness.Succeed), "the key is taken for an hour")
	var seen []string
	r.Once("index", nil, func(_ context.Context, job *rebase.Job) error {
		seen = append(seen, string(job.Payload))
		return nil
	})
	require.Equal(t, "1", seen[len(seen)-1], "%v", seen)
}

// The next attempt continues from the checkpoint, which was committed with the work before it.
func TestAnAttemptContinuesFromTheCheckpointOfTheLastOne(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	r.Exec(`create table rows (n int)`)
	id := r.Enqueue("import", &rebase.EnqueueOptions{MaxAttempts: 10})
	r.Once("import", &rebase.WorkerOptions{Backoff: harness.At(10 * time.Millisecond)}, func(ctx context.Context, job *rebase.Job) error {
		done := 0
		if err := job.Saved(&done); err != nil {
			return err
		}
		for ; done < 50; done += 10 {
			err := pgx.BeginFunc(ctx, r.Pool, func(tx pgx.Tx) error {
				if _, err := tx.Exec(ctx, `insert into rows select generate_series($1::int, $1::int + 9)`, done); err != nil {
					return err
				}
				return job.SaveTx(ctx, tx, done+10)
			})
			if err != nil {
				return err
			}
			if done == 20 && job.Attempts == 1 {
				return errors.New("the connection to the source broke")
			}
		}
		return job.SetResult(map[string]int{"rows": done})
	})
	require.Equal(t, 50, harness.Ask[int](r, `select count(distinct n) from rows`))
	require.Equal(t, 50, harness.Ask[int](r, `select count(*) from rows`))
	job := r.Job(id)
	require.Equal(t, 2, job.Attempts)
	require.JSONEq(t, `{"rows": 50}`, string(job.Result))
}

// An attempt that has lost its job can neither save nor change the checkpoint of the next one.
func TestAnAttemptThatLostItsJobCannotSave(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	id, saved := r.Enqueue("t", nil), ""
	r.Once("t", nil, func(ctx context.Context, job *rebase.Job) error {
		if job.Runs > 1 {
			return nil
		}
		require.NoError(t, job.Save(ctx, "first"))
		r.Lose(id)
		require.ErrorIs(t, job.Save(ctx, "late"), rebase.ErrLeaseLost)
		saved = harness.Ask[string](r, `select saved #>> '{}' from rebase.details`)
		return nil
	})
	require.Equal(t, "first", saved)
	require.Error(t, new(rebase.Job).Save(t.Context(), 1))
	require.Error(t, new(rebase.Job).SetResult(1))
}

func TestCompleteTxStoresTheResult(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	id := r.Enqueue("t", nil)
	r.Once("t", nil, func(ctx context.Context, job *rebase.Job) error {
		require.NoError(t, job.SetResult(json.RawMessage(`{"a": 1}`)))
		return harness.Complete(ctx, r, job, true)
	})
	require.JSONEq(t, `{"a": 1}`, string(r.Job(id).Result))
}

// Progress is stored with the next heartbeat.
func TestProgressIsStoredWhileAHandlerRuns(t *testing.T) {
	pgtest.InRaceCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	id := r.Enqueue("t", nil)
	w := r.Worker(&rebase.WorkerOptions{ShutdownTimeout: 300 * time.Millisecond})
	w.Register("t", func(ctx context.Context, job *rebase.Job) error {
		job.SetProgress(3, 10, "third page"+strings.Repeat("!", 300))
		<-ctx.Done()
		return ctx.Err()
	}, nil)
	r.Start(w)
	r.RenewUntil(w, func() bool { return r.Job(id).Progress.Done == 3 }, "the progress is stored")
	p := r.Job(id).Progress
	require.Equal(t, 10, p.Total)
	require.Len(t, []rune(p.Note), 200)
}

// Wait returns the ended job, in the same process at once, and refuses to wait for a job of the handler's own task.
func TestWaitReturnsTheEndedJob(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	own := make(chan error, 1)
	r.Handle("t", nil, func(ctx context.Context, job *rebase.Job) error {
		if string(job.Payload) != "null" {
			return nil
		}
		other, err := r.Q.Enqueue(ctx, "t", 1, &rebase.EnqueueOptions{Delay: time.Hour})
		require.NoError(t, err)
		_, err = r.Q.Wait(ctx, other.ID)
		own <- err
		return job.SetResult("done")
	})
	id := r.Enqueue("t", nil)
	job, err := r.Q.Wait(t.Context(), id)
	require.NoError(t, err)
	require.Equal(t, rebase.StatusSucceeded, job.Status)
	require.JSONEq(t, `"done"`, string(job.Result))
	require.ErrorContains(t, harness.Await(t, own), "same task")
	_, err = r.Q.Wait(t.Context(), 4711)
	require.ErrorIs(t, err, rebase.ErrNotFound)
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	_, err = r.Q.Wait(ctx, r.Enqueue("t", &rebase.EnqueueOptions{Delay: time.Hour}))
	require.ErrorIs(t, err, context.DeadlineExceeded)
}

// BenchmarkWait reports the time from the end of a job until Wait returns, in the process that runs the job and in another one.
func BenchmarkWait(b *testing.B) {
	r := harness.NewRigOn(b, pgtest.New(b))
	r.Handle("t", nil, func(ctx context.Context, _ *rebase.Job) error { return child.Pause(ctx, 300*time.Millisecond) })
	for name, q := range map[string]*rebase.Queue{"same process": r.Q, "another process": rebase.New(r.Pool, nil)} {
		b.Run(name, func(b *testing.B) {
			var late []time.Duration
			for b.Loop() {
				job, err := q.Wait(b.Context(), r.Enqueue("t", nil))
				require.NoError(b, err)
				late = append(late, time.Since(*job.FinishedAt))
			}
			slices.Sort(late)
			b.ReportMetric(float64(late[len(late)/2].Microseconds())/1000, "median-ms")
			b.ReportMetric(float64(late[len(late)-1].Microseconds())/1000, "longest-ms")
		})
	}
}
