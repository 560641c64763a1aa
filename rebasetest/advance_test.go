package rebasetest_test

// Advance in a transaction, and on a pool with a running worker. Each wait lasts an hour, so only Advance can end it.

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/health"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/rebasetest"
)

// firstRun returns a handler that returns err in the first run of a job, and then succeeds.
func firstRun(err error) handler {
	return func(_ context.Context, job *rebase.Job, _ mail) error {
		if len(job.History) == 0 {
			return err
		}
		return nil
	}
}

// hourLong has the ways in which a job waits for an hour. A job with options waits before its first run, and the others after it.
var hourLong = map[string]struct {
	opts   *rebase.EnqueueOptions
	handle handler
}{
	"delay":       {&rebase.EnqueueOptions{Delay: time.Hour}, fine},
	"lane":        {&rebase.EnqueueOptions{Delay: time.Hour, Lane: "ada"}, fine},
	"sequence":    {&rebase.EnqueueOptions{Delay: time.Hour, Sequence: "s"}, fine},
	"debounce":    {&rebase.EnqueueOptions{Debounce: time.Hour, IdempotencyKey: "k"}, fine},
	"backoff":     {nil, firstRun(rebase.RetryAfter(time.Hour, errors.New("busy")))},
	"snooze":      {nil, firstRun(rebase.Snooze(time.Hour))},
	"RateLimited": {nil, firstRun(rebase.RateLimited(time.Hour, errors.New("429")))},
	"Sleep":       {nil, func(ctx context.Context, job *rebase.Job, _ mail) error { return job.Sleep(ctx, "nap", time.Hour) }},
	"Await": {nil, func(ctx context.Context, job *rebase.Job, _ mail) error {
		_, _, err := Approved.Await(ctx, job, time.Hour)
		return err
	}},
	"Try": {nil, func(ctx context.Context, job *rebase.Job, m mail) error {
		call := func(ctx context.Context) (int, error) { return 0, firstRun(errors.New("busy"))(ctx, job, m) }
		_, _, err := rebase.Try(ctx, job, "call", call, &rebase.TryOptions{Backoff: harness.At(time.Hour)})
		return err
	}},
}

func (b *bench) noneIsDue(w *rebase.Worker) {
	b.Helper()
	require.Contains(b, b.failure(func(t rebasetest.TB) { rebasetest.WorkOne(t, b.tx, w, sendMail) }), "is due")
}

func TestAdvanceEndsEachWaitInATransaction(t *testing.T) {
	t.Parallel()
	pool := harness.NewRig(t).Pool
	for name, c := range hourLong {
		t.Run(name, func(t *testing.T) {
			pgtest.InCheckExcept(t, "backoff", "debounce", "Await")
			b := newBenchOn(t, pool)
			w := b.worker(c.handle, nil)
			b.mail("ada", c.opts)
			if c.opts == nil {
				rebasetest.WorkOne(t, b.tx, w, sendMail)
			}
			rebasetest.Advance(t, b.tx, 50*time.Minute)
			b.noneIsDue(w)
			rebasetest.Advance(t, b.tx, 10*time.Minute)
			result := rebasetest.WorkOne(t, b.tx, w, sendMail)
			require.Equal(t, rebase.EventSucceeded, result.Outcome)
			require.WithinDuration(t, time.Now().Add(-time.Hour), result.Job.CreatedAt, 5*time.Minute)
		})
	}
}

func findings(r *harness.Rig) []health.Finding {
	report, err := health.Of(r.T.Context(), r.Q)
	require.NoError(r.T, err)
	var ofTasks []health.Finding
	for _, f := range report.Findings {
		if f.Task != "" { // the others can be about the transactions of parallel tests
			ofTasks = append(ofTasks, f)
		}
	}
	return ofTasks
}

// advanceAndNotify calls Advance, and requires that it notifies the workers of the task. The success of a job does not prove
// that, because a worker also checks used-up rates and holds after a while.
func advanceAndNotify(t *testing.T, r *harness.Rig, d time.Duration, task string) {
	t.Helper()
	ear := r.Ear()
	r.SkipHeartbeats()
	rebasetest.Advance(t, r.Pool, d)
	r.Exec(`notify rebase_jobs, 'end'`) // notifications arrive in the order of their commits
	for {
		n, err := ear.Conn.WaitForNotification(t.Context())
		require.NoError(t, err)
		require.NotEqual(t, "end", n.Payload, "Advance has not notified the workers")
		if n.Payload == "l:"+task {
			return
		}
	}
}

func TestAdvanceEndsEachWaitForASleepingWorker(t *testing.T) {
	t.Parallel()
	for name, c := range hourLong {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			pgtest.InCheckExcept(t, "delay", "Sleep", "RateLimited")
			r := harness.NewRig(t)
			w := rebase.NewWorker(r.Q, &rebase.WorkerOptions{PollInterval: harness.NoPolls})
			sendMail.Handle(w, c.handle, nil)
			id := harness.One(t)(sendMail.Enqueue(t.Context(), r.Q, mail{}, c.opts))
			r.Start(w)
			waits := func(minutes int) bool { // after RateLimited, the job keeps its run_at
				return r.Count(`status = 'pending' and greatest(run_at, (select held_until from rebase.limits)) - now()
					between make_interval(mins => $1 - 5) and make_interval(mins => $1)`, minutes) == 1
			}
			r.Until(func() bool { return waits(60) }, "the job waits")
			reason := r.Explain(id).Reason

			rebasetest.Advance(t, r.Pool, 50*time.Minute)
			require.True(t, waits(10))
			require.Equal(t, reason, r.Explain(id).Reason)
			for _, f := range findings(r) {
				require.Equal(t, "send-mail is on hold", f.Short)
			}

			r.WaitForSleep(w)
			advanceAndNotify(t, r, 24*time.Hour, "send-mail")
			r.Ends(id, rebase.StatusSucceeded)
			require.Empty(t, findings(r))
		})
	}
}

func TestAdvanceRefillsRates(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	hourly := rebase.Rate{Jobs: 1, Per: time.Hour}
	for name, opts := range map[string]*rebase.TaskOptions{"task": {Rate: hourly}, "lane": {LaneRate: hourly}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := harness.NewRig(t)
			ids := r.EnqueueMany("t", 3, &rebase.EnqueueOptions{Lane: "ada"})
			w := rebase.NewWorker(r.Q, &rebase.WorkerOptions{PollInterval: harness.NoPolls})
			w.Register("t", harness.Succeed, opts)
			r.Start(w)
			r.Ends(ids[0], rebase.StatusSucceeded)
			rebasetest.Advance(t, r.Pool, 50*time.Minute)
			require.Equal(t, rebase.ReasonRateLimited, r.Explain(ids[1]).Reason)
			advanceAndNotify(t, r, 10*time.Minute, "t")
			r.Ends(ids[1], rebase.StatusSucceeded)
			require.Equal(t, rebase.ReasonRateLimited, r.Explain(ids[2]).Reason)
		})
	}
}

func TestAdvanceKeepsTheOrderOfJobs(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	third := b.mail("", &rebase.EnqueueOptions{Delay: 2 * time.Hour})
	fourth := b.mail("", &rebase.EnqueueOptions{Delay: time.Minute, After: []int64{third}})
	second := b.mail("", &rebase.EnqueueOptions{Delay: time.Hour})
	first := b.mail("", nil)
	rebasetest.Advance(t, b.tx, 24*time.Hour)
	for _, id := range []int64{first, second, third, fourth} {
		require.Equal(t, id, rebasetest.WorkOne(t, b.tx, b.worker(fine, nil), sendMail).Job.ID)
	}
}

func TestAfterAdvanceOnlyASignalFromBeforeTheDeadlineIsReceived(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	var received bool
	w := b.worker(func(ctx context.Context, job *rebase.Job, _ mail) (err error) {
		_, received, err = Approved.Await(ctx, job, time.Hour)
		return err
	}, nil)
	for _, c := range []struct{ before, after time.Duration }{{time.Minute, 0}, {time.Minute, 2 * time.Hour}, {2 * time.Hour, 0}} {
		id := b.mail("ada", nil)
		rebasetest.WorkOne(t, b.tx, w, sendMail)
		rebasetest.Advance(t, b.tx, c.before)
		require.NoError(t, Approved.SendTx(t.Context(), b.queue, b.tx, id, "ann"))
		rebasetest.Advance(t, b.tx, c.after)
		require.NoError(t, rebasetest.WorkOne(t, b.tx, w, sendMail).Err)
		require.Equal(t, c.before < time.Hour, received, c)
	}
}

func TestAdvanceLetsAKeyExpire(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	opts := &rebase.EnqueueOptions{IdempotencyKey: "k", UniqueFor: time.Hour}
	id := b.mail("ada", opts)
	rebasetest.WorkOne(t, b.tx, b.worker(fine, nil), sendMail)
	rebasetest.Advance(t, b.tx, 50*time.Minute)
	require.Equal(t, id, b.mail("ada", opts))
	rebasetest.Advance(t, b.tx, 10*time.Minute)
	require.Greater(t, b.mail("ada", opts), id)
}

func TestAdvanceReachesTheLongestWaitOfADebouncedJob(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	w := b.worker(fine, nil)
	for _, to := range []string{"a", "b", "c"} {
		b.mail(to, &rebase.EnqueueOptions{IdempotencyKey: "k", Debounce: time.Hour, MaxWait: 2 * time.Hour})
		rebasetest.Advance(t, b.tx, 30*time.Minute)
		b.noneIsDue(w)
		rebasetest.Advance(t, b.tx, 10*time.Minute)
	}
	require.JSONEq(t, `{"To": "c"}`, string(rebasetest.WorkOne(t, b.tx, w, sendMail).Job.Payload))
}

func TestAdvanceEndsNoLeaseFiresNoScheduleAndMakesNoJobLate(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	started, finish := make(chan bool, 3), make(chan bool)
	w := rebase.NewWorker(r.Q, &rebase.WorkerOptions{Concurrency: 1})
	w.Register("t", func(ctx context.Context, _ *rebase.Job) error {
		started <- true
		select {
		case <-finish:
		case <-ctx.Done():
		}
		return ctx.Err()
	}, nil)
	w.Schedule(rebase.Schedule{ID: "leap-day", Cron: "0 0 29 2 *", Task: "t"})
	running := r.Enqueue("t", &rebase.EnqueueOptions{Sequence: "s"})
	parked := r.Enqueue("t", &rebase.EnqueueOptions{Sequence: "s", Delay: time.Hour})
	delayed := r.Enqueue("t", &rebase.EnqueueOptions{Delay: time.Hour})
	r.Start(w)
	harness.Await(t, started)

	rebasetest.Advance(t, r.Pool, 5*365*24*time.Hour)
	require.Equal(t, rebase.ReasonRunning, r.Explain(running).Reason)
	require.Equal(t, rebase.ReasonSequence, r.Explain(parked).Reason)
	require.Equal(t, rebase.ReasonSlotsBusy, r.Explain(delayed).Reason)
	require.Empty(t, findings(r))
	close(finish)
	for _, id := range []int64{running, parked, delayed} {
		require.Equal(t, 1, r.Ends(id, rebase.StatusSucceeded).Attempts)
	}
	require.Equal(t, 3, r.Jobs())
}

func TestAfterAdvanceARestartedJobStillWaitsForItsOldAttempt(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	id := r.Enqueue("count", nil)
	require.Len(t, harness.ClaimNow(t, r.Pool, harness.NewStepper(t, r.Pool, nil, "count")), 1)
	require.NoError(t, r.Q.Restart(t.Context(), id, 24*time.Hour))
	rebasetest.Advance(t, r.Pool, 24*time.Hour)
	require.Equal(t, 1, r.Count(`run_at = locked_until and run_at > now() and (history -> -1 ->> 'due')::timestamptz < now()`))
}

func TestAdvanceAffectsOnlyItsOwnTransactionAlsoWithDatabaseSQL(t *testing.T) {
	t.Parallel()
	a := newBench(t)
	db := stdlib.OpenDBFromPool(a.pool)
	defer db.Close()
	tx, err := db.BeginTx(t.Context(), nil)
	require.NoError(t, err)
	defer tx.Rollback()
	b := &bench{t, a.pool, a.queue, rebase.SQL(tx)}
	a.mail("ada", &rebase.EnqueueOptions{Delay: time.Hour})
	b.mail("bob", &rebase.EnqueueOptions{Delay: time.Hour})
	rebasetest.Advance(t, a.tx, time.Minute)
	rebasetest.Advance(t, b.tx, time.Hour)
	a.noneIsDue(a.worker(fine, nil))
	require.NoError(t, rebasetest.WorkOne(t, b.tx, b.worker(fine, nil), sendMail).Err)
}

func TestAdvanceRejectsInvalidArguments(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	failure := func(db DB, d time.Duration) string {
		return b.failure(func(t rebasetest.TB) { rebasetest.Advance(t, db, d) })
	}
	require.Equal(t, "rebasetest: Advance: d is -1s, and must not be negative", failure(b.tx, -time.Second))
	require.Equal(t, "rebasetest: Advance: d is 100000h0m0s, and must be at most ten years", failure(b.tx, 100_000*time.Hour))
	require.Equal(t, "rebasetest: nil db", failure(nil, time.Second))
	require.NoError(t, b.tx.Rollback(t.Context()))
	require.Contains(t, failure(b.tx, time.Second), pgx.ErrTxClosed.Error())
}

// A new column with a time needs a decision in advance.go.
func TestEachStoredTimeMovesOrStays(t *testing.T) {
	t.Parallel()
	const (
		moves = `jobs.run_at jobs.created_at jobs.updated_at jobs.started_at conditions.due steps.at steps.deadline steps.received keys.until
			replacements.run_at replacements.created_at limits.held_until buckets.full_at lane_buckets.full_at details.stopped_at
			jobs.expires_at replacements.expires_at `
		leases    = `jobs.locked_until claims.locked_until workers.started_at workers.seen_at `
		schedules = `jobs.slot schedules.next_slot schedules.next_run_at schedules.last_slot schedules.created_at schedules.updated_at
			schedule_slots.slot schedule_slots.fired_at `
		records = `jobs.finished_at limits.updated_at paused.paused_at subscriptions.created_at migrations.applied_at counters.hour
			activity.start repairs.checked_at output.at button_presses.pressed_at expiry_reminders.at`
	)
	require.ElementsMatch(t, strings.Fields(moves+leases+schedules+records), harness.List[string](harness.NewRig(t),
		`select table_name || '.' || column_name from information_schema.columns where table_schema = 'rebase' and udt_name = 'timestamptz'`))
}

func TestAdvanceAgesTheJobsThatHaveEndedInTheTest(t *testing.T) {
	t.Parallel()
	const child rebase.Workflow[int, int] = "child"
	b := newBench(t)
	w := b.worker(func(ctx context.Context, job *rebase.Job, m mail) error {
		if m.To == "nobody" {
			return rebase.Permanent(errors.New("no address"))
		}
		if m.To == "parent" {
			if _, err := child.Call(ctx, job, "child", 1, nil); err != nil {
				return err
			}
			return job.Sleep(ctx, "nap", 24*time.Hour)
		}
		return nil
	}, nil)
	child.Handle(w, func(context.Context, *rebase.Job, int) (int, error) { return 1, nil }, nil)
	for _, to := range []string{"ada", "nobody", "parent"} {
		b.mail(to, nil)
	}
	rebasetest.WorkAll(t, b.tx, w)
	rebasetest.Advance(t, b.tx, time.Hour)
	rebasetest.Advance(t, b.tx, time.Hour)
	require.Equal(t, []int{2, 2, 2, 2},
		query[[]int](b, b.tx, `select array_agg(round(extract(epoch from now() - created_at) / 3600)::int) from rebase.jobs`))
}

func TestAdvanceOnAPoolAgesAnEarlierDeadLetterAndItsSteps(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	id := r.Enqueue("order", nil)
	require.NoError(t, rebase.Signal[int]("paid").Send(t.Context(), r.Q, id, 1))
	r.Once("order", nil, func(ctx context.Context, job *rebase.Job) error {
		_, _, err := rebase.Signal[int]("paid").Await(ctx, job, 0)
		return rebase.Permanent(err)
	})
	rebasetest.Advance(t, r.Pool, time.Hour)
	require.Equal(t, []int{1, 1, 1}, harness.List[int](r, `
		select round(extract(epoch from now() - moved) / 3600)::int
		from rebase.jobs j, rebase.steps e, unnest(array[j.created_at, e.at, e.received]) moved`))
}
