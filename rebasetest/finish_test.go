package rebasetest_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/stdlib"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/rebasetest"
)

const (
	order     rebase.Workflow[time.Duration, string] = "order"
	ship      rebase.Workflow[time.Duration, string] = "ship"
	withdrawn rebase.Signal[string]                  = "withdrawn"
)

// shop returns a worker whose orders wait a week for their shipment. A shipment fails once, and then needs the time in
// its payload. If that is zero, it waits for a signal instead.
func (b *bench) shop() *rebase.Worker {
	w := rebase.NewWorker(b.queue, nil)
	order.Handle(w, func(ctx context.Context, job *rebase.Job, takes time.Duration) (string, error) {
		shipment, err := ship.Start(ctx, job, "ship", takes, nil)
		if err != nil {
			return "", err
		}
		timeout := 7 * 24 * time.Hour
		if takes == 0 {
			timeout = 0
		}
		var reason string
		first, err := job.Select(ctx, "outcome", timeout, withdrawn.Into(&reason), shipment)
		switch {
		case err != nil || first == nil:
			return "late", err
		case first == withdrawn:
			return reason, nil
		}
		parcel, _, err := shipment.Await(ctx, job)
		return parcel, err
	}, nil)
	ship.Handle(w, func(ctx context.Context, job *rebase.Job, takes time.Duration) (string, error) {
		if job.Runs == 1 {
			return "", errors.New("the carrier is down")
		}
		if takes == 0 {
			_, _, err := approved.Await(ctx, job, 0)
			return "", err
		}
		return "parcel", job.Sleep(ctx, "on its way", takes)
	}, nil)
	return w
}

func (b *bench) order(takes time.Duration) int64 {
	done, err := order.Task().EnqueueTx(b.Context(), b.queue, b.tx, takes, nil)
	require.NoError(b, err)
	return done.ID
}

func (b *bench) finish(w *rebase.Worker, id int64) string {
	result, err := order.Result(rebasetest.Finish(b, b.tx, w, order.Task(), id))
	require.NoError(b, err)
	return result
}

func TestFinishRunsAFamilyAndSkipsTimeInItsOrder(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	for _, driver := range []string{"pgx", "database/sql"} {
		t.Run(driver, func(t *testing.T) {
			t.Parallel()
			b := newBench(t)
			if driver != "pgx" {
				db := stdlib.OpenDBFromPool(b.pool)
				defer db.Close()
				tx, err := db.BeginTx(t.Context(), nil)
				require.NoError(t, err)
				defer tx.Rollback()
				b.tx = rebase.SQL(tx)
			}
			w := b.shop()
			require.Equal(t, "parcel", b.finish(w, b.order(6*24*time.Hour)))
			require.Equal(t, "late", b.finish(w, b.order(8*24*time.Hour)))

			id := b.order(0)
			require.Regexp(t, fmt.Sprintf(`(?s)job %d cannot end.*task "order":.*waits for signal "withdrawn" or child %d.*task "ship":.*waits for "approved"`, id, id+1),
				b.failure(func(t rebasetest.TB) { rebasetest.Finish(t, b.tx, w, order.Task(), id) }))
		})
	}
}

func TestWorkAllLetsNoTimePass(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	w := b.shop()
	id := b.order(time.Hour)
	rebasetest.WorkAll(t, b.tx, w)
	require.Equal(t, 1, rebasetest.RequireEnqueued(t, b.tx, ship.Task()).Attempts)
	require.NoError(t, withdrawn.SendTx(t.Context(), b.queue, b.tx, id, "not needed"))
	require.Equal(t, "not needed", b.finish(w, id))
}

func TestAChildThatHasEndedBeforeAdvanceStillPrecedesTheDeadline(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	w := b.shop()
	id := b.order(-1)
	rebasetest.WorkAll(t, b.tx, w)
	rebasetest.WorkJob(t, b.tx, w, rebasetest.RequireEnqueued(t, b.tx, ship.Task()))
	rebasetest.Advance(t, b.tx, 30*24*time.Hour)
	require.Equal(t, "parcel", b.finish(w, id))
}

// The signal and the end of the child both happen while the job sleeps, so Select must compare their stored times.
func TestFinishKeepsASignalBeforeTheLaterEndOfAChild(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	w := rebase.NewWorker(b.queue, nil)
	var first rebase.Case
	order.Handle(w, func(ctx context.Context, job *rebase.Job, takes time.Duration) (string, error) {
		shipment, err := ship.Start(ctx, job, "ship", takes, nil)
		if err != nil {
			return "", err
		}
		if err := job.Sleep(ctx, "a day", 24*time.Hour); err != nil {
			return "", err
		}
		first, err = job.Select(ctx, "outcome", 0, withdrawn, shipment)
		return "", err
	}, nil)
	ship.Handle(w, func(ctx context.Context, job *rebase.Job, takes time.Duration) (string, error) {
		return "parcel", job.Sleep(ctx, "on its way", takes)
	}, nil)
	id := b.order(time.Hour)
	require.NoError(t, withdrawn.SendTx(t.Context(), b.queue, b.tx, id, "not needed"))
	rebasetest.Finish(t, b.tx, w, order.Task(), id)
	require.Equal(t, withdrawn, first)
}

func TestFinishNamesAChildWithoutAHandler(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	w := rebase.NewWorker(b.queue, nil)
	order.Handle(w, func(ctx context.Context, job *rebase.Job, takes time.Duration) (string, error) {
		return ship.Call(ctx, job, "ship", takes, nil)
	}, nil)
	id := b.order(0)
	require.Contains(t, b.failure(func(t rebasetest.TB) { rebasetest.Finish(t, b.tx, w, order.Task(), id) }),
		`task "ship", for which the worker has no handler`)
	require.Contains(t, b.failure(func(t rebasetest.TB) { rebasetest.Finish(t, b.tx, w, ship.Task(), id) }), "sees no job")
}

func TestFinishRunsAMockedChild(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	w := rebase.NewWorker(b.queue, nil)
	order.Handle(w, func(ctx context.Context, job *rebase.Job, takes time.Duration) (string, error) {
		return ship.Call(ctx, job, "ship", takes, nil)
	}, nil)
	ship.Handle(w, func(context.Context, *rebase.Job, time.Duration) (string, error) { return "parcel-7", nil }, nil)
	require.Equal(t, "parcel-7", b.finish(w, b.order(0)))
}

func TestFinishSkipsTimeInTheSchemaOfItsWorker(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	b := newNamedBench(t, pgtest.Empty(t))
	require.Equal(t, "parcel", b.finish(b.shop(), b.order(time.Hour)))
}

// recorder returns a worker for mails and resizes, and the list of the jobs that it has run.
func (b *bench) recorder() (*rebase.Worker, *[]int64) {
	var ran []int64
	record := func(_ context.Context, job *rebase.Job) error {
		ran = append(ran, job.ID)
		return nil
	}
	w := rebase.NewWorker(b.queue, nil)
	w.Register(string(sendMail), record, nil)
	w.Register(string(resize), record, nil)
	return w, &ran
}

func (b *bench) resize(opts *rebase.EnqueueOptions) int64 {
	done, err := resize.EnqueueTx(b.Context(), b.queue, b.tx, 1, opts)
	require.NoError(b, err)
	return done.ID
}

func after(d time.Duration) *rebase.EnqueueOptions { return &rebase.EnqueueOptions{Delay: d} }

func TestFinishRunsTheJobsOfSeveralTasksInTheOrderOfTheirTimesAndLeavesLaterOnes(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	w, ran := b.recorder()
	want := []int64{b.mail("ada", after(time.Hour)), b.resize(after(2 * time.Hour)), b.mail("bob", after(3*time.Hour))}
	b.resize(after(4 * time.Hour))
	rebasetest.Finish(t, b.tx, w, sendMail, want[2])
	require.Equal(t, want, *ran)
}

func TestFinishPassesATaskWhoseDueJobCannotStart(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	w, ran := b.recorder()
	locked, err := resize.Enqueue(t.Context(), b.queue, 1, nil)
	require.NoError(t, err)
	other := newBenchOn(t, b.pool)
	other.exec(`select from rebase.jobs where id = $1 for update`, locked.ID)

	id := b.mail("ada", nil)
	rebasetest.Finish(t, b.tx, w, sendMail, id)
	require.Equal(t, []int64{id}, *ran)
}

func TestWorkAllRunsAJobThatAReplacementHasMadeDue(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	w, ran := b.recorder()
	replaced := b.mail("ada", &rebase.EnqueueOptions{IdempotencyKey: "k", Delay: 2 * time.Hour})
	b.mail("ada", &rebase.EnqueueOptions{IdempotencyKey: "k", Replace: true})
	rebasetest.WorkAll(t, b.tx, w)
	require.Equal(t, []int64{replaced}, *ran)
}

func TestFinishSkipsNoTimeForAPausedTaskOrAScheduleAndListsOnlyUnfinishedJobs(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	w, _ := b.recorder()
	rebasetest.Finish(t, b.tx, w, sendMail, b.mail("ended", nil))
	id := b.mail("ada", after(time.Hour))
	b.exec(`insert into rebase.paused (task) values ($1)`, string(sendMail))
	scheduled := b.resize(after(2 * time.Hour))
	b.exec(`update rebase.jobs set slot = run_at where id = $1`, scheduled)

	require.Equal(t, fmt.Sprintf(`rebasetest: job %d cannot end, because no job of the worker's tasks will become due:
task "send-mail", which is paused:
	job %[1]d: pending, due in 1h0m0s, payload {"To": "ada"}
task "resize":
	job %d: pending, due in 2h0m0s, payload 1`, id, scheduled),
		b.failure(func(t rebasetest.TB) { rebasetest.Finish(t, b.tx, w, sendMail, id) }))
}

func TestFinishSkipsTheBackoffOfAScheduledJob(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	id := b.mail("ada", nil)
	b.exec(`update rebase.jobs set slot = run_at`)
	w := b.worker(firstRun(rebase.RetryAfter(time.Hour, errors.New("busy"))), nil)
	require.Equal(t, 2, rebasetest.Finish(t, b.tx, w, sendMail, id).Runs)
}

func TestFinishRunsAParentAfterItsFanOut(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	w, ran := b.recorder()
	id := b.mail("ada", &rebase.EnqueueOptions{Children: []rebase.Item{resize.Item(1, after(time.Hour))}})
	rebasetest.Finish(t, b.tx, w, sendMail, id)
	require.Len(t, *ran, 2)
	require.Equal(t, id, (*ran)[1])
}

func TestWorkAllRunsAJobWhoseSignalWasSent(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	w := b.shop()
	id := b.order(time.Hour)
	rebasetest.WorkAll(t, b.tx, w)
	require.NoError(t, withdrawn.SendTx(t.Context(), b.queue, b.tx, id, "not needed"))
	rebasetest.WorkAll(t, b.tx, w)
	require.Equal(t, "succeeded", query[string](b, b.tx, `select status from rebase.jobs where id = $1`, id))
}

func TestWorkAllFailsWithoutAWorkerOrIfItCannotFindTheNextJob(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	require.Equal(t, "rebasetest: nil worker", b.failure(func(t rebasetest.TB) { rebasetest.WorkAll(t, b.tx, nil) }))

	b.exec(`alter table rebase.paused rename to gone`)
	require.Contains(t, b.failure(func(t rebasetest.TB) { rebasetest.WorkAll(t, b.tx, b.shop()) }), "rebasetest: find the next job: ")
}

func TestWorkAllLeavesAJobThatAnEarlierHandlerHasPostponedOrCancelled(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	b.mail("first", nil)
	cancelled := b.mail("cancelled", nil)
	b.mail("postponed", &rebase.EnqueueOptions{IdempotencyKey: "k"})
	b.mail("second", nil)
	var ran []string
	rebasetest.WorkAll(t, b.tx, b.worker(func(_ context.Context, _ *rebase.Job, m mail) error {
		ran = append(ran, m.To)
		if m.To != "first" {
			return nil
		}
		b.mail("postponed", &rebase.EnqueueOptions{IdempotencyKey: "k", Debounce: time.Hour})
		b.mail("third", nil)
		b.exec(`select rebase.cancel($1)`, cancelled)
		return nil
	}, nil))
	require.Equal(t, []string{"first", "second", "third"}, ran)
}
