package expiry_test

// Guarantee 24: no run begins after a job has expired, and the job ends as cancelled.

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/internal/test/stepper"
)

type options = rebase.EnqueueOptions

const signal rebase.Signal[int] = "go"

func inAnHour() *options { return &options{ExpiresIn: time.Hour} }

func keyedForAnHour(key string) *options { return &options{IdempotencyKey: key, ExpiresIn: time.Hour} }

// pass lets the expiries of the jobs pass, and makes their reminders due. It adds no reminder.
func pass(r *harness.Rig, ids ...int64) {
	r.Exec(`with moved as (update rebase.jobs set expires_at = now() where id = any($1) and expires_at is not null)
		update rebase.expiry_reminders set at = at - interval '2 days' where job = any($1)`, ids)
}

// sweep runs a worker that has none of the test's tasks, so that no claim finds their jobs.
func sweep(r *harness.Rig) { r.Once("other", nil, harness.Succeed) }

func requireExpired(r *harness.Rig, id int64, attempts int) {
	r.T.Helper()
	job := r.Ends(id, rebase.StatusCancelled)
	require.Equal(r.T, "expired", job.LastError)
	require.Equal(r.T, attempts, job.Attempts)
	require.Equal(r.T, rebase.ReasonExpired, r.Explain(id).Reason)
}

func reminders(r *harness.Rig) int {
	return harness.Ask[int](r, `select count(*) from rebase.expiry_reminders`)
}

func TestAJobThatStillWaitsAtItsExpiryIsCancelledWhateverItWaitsFor(t *testing.T) {
	t.Parallel()
	after := func(h rebase.Handler) func(*harness.Rig) int64 {
		return func(r *harness.Rig) int64 {
			id := r.Enqueue("t", inAnHour())
			r.Drain(map[string]rebase.Handler{"t": h})
			return id
		}
	}
	for name, waits := range map[string]func(*harness.Rig) int64{
		"a worker": func(r *harness.Rig) int64 { return r.Enqueue("t", inAnHour()) },
		"a paused task": func(r *harness.Rig) int64 {
			require.NoError(r.T, r.Q.PauseTask(r.T.Context(), "other"))
			return r.Enqueue("other", inAnHour())
		},
		"a paused lane": func(r *harness.Rig) int64 {
			require.NoError(r.T, r.Q.PauseLane(r.T.Context(), "other", "a"))
			return r.Enqueue("other", &options{ExpiresIn: time.Hour, Lane: "a"})
		},
		"its children": func(r *harness.Rig) int64 {
			return r.Enqueue("t", &options{ExpiresIn: time.Hour, Children: []rebase.Item{{Task: "child"}}})
		},
		"its turn": func(r *harness.Rig) int64 {
			r.Enqueue("first", &options{Sequence: "s"})
			return r.Enqueue("t", &options{ExpiresIn: time.Hour, Sequence: "s"})
		},
		"another job": func(r *harness.Rig) int64 {
			return r.Enqueue("t", &options{ExpiresIn: time.Hour, After: []int64{r.Enqueue("first", nil)}})
		},
		"a retry":  after(func(context.Context, *rebase.Job) error { return harness.ErrBoom }),
		"a snooze": after(func(context.Context, *rebase.Job) error { return rebase.Snooze(9 * time.Hour) }),
		"a sleep":  after(func(ctx context.Context, j *rebase.Job) error { return j.Sleep(ctx, "nap", 9*time.Hour) }),
		"a signal": after(func(ctx context.Context, j *rebase.Job) error {
			_, _, err := signal.Await(ctx, j, 0)
			return err
		}),
	} {
		t.Run(name, func(t *testing.T) {
			pgtest.InCheckExcept(t, "a worker", "a retry", "its turn")
			t.Parallel()
			r := harness.NewRig(t)
			id := waits(r)
			sweep(r)
			before := r.Job(id)
			require.Equal(t, rebase.StatusPending, before.Status)
			require.Equal(t, time.Hour, before.ExpiresAt.Sub(before.CreatedAt))

			pass(r, id)
			sweep(r)
			requireExpired(r, id, before.Attempts)
			require.Equal(t, before.Runs, r.Job(id).Runs)
			require.Equal(t, 1, r.Count(`status = 'cancelled'`))
			require.Zero(t, reminders(r))
		})
	}
}

func TestTheJobsAroundAnExpiredJobContinueAsAfterACancellation(t *testing.T) {
	t.Parallel()
	const child rebase.Workflow[int, int] = "started"
	r := harness.NewRig(t)
	r.Exec(`insert into rebase.subscriptions (topic, task) values ('cancelled:t', 'subscriber')`)
	id := r.Enqueue("t", &options{ExpiresIn: time.Hour, Sequence: "s"})
	r.Once("t", nil, func(ctx context.Context, j *rebase.Job) error {
		_, err := child.Call(ctx, j, "call", 1, nil)
		return err
	})
	next := r.Enqueue("next", &options{Sequence: "s"})
	dependent := r.Enqueue("dependent", &options{After: []int64{id}})
	tolerant := r.Enqueue("next", &options{After: []int64{id}, AnyOutcome: true})
	parent := r.Enqueue("next", harness.Above(rebase.Item{Task: "fanned", Options: inAnHour()}))

	pass(r, id, harness.Ask[int64](r, `select id from rebase.jobs where task = 'fanned'`))
	var event rebase.Job
	r.Drain(map[string]rebase.Handler{"next": harness.Succeed, "subscriber": func(_ context.Context, j *rebase.Job) error {
		event = *j
		return nil
	}})
	requireExpired(r, id, 0)
	for _, continued := range []int64{next, tolerant, parent} {
		require.Equal(t, rebase.StatusSucceeded, r.Status(continued))
	}
	require.Equal(t, rebase.StatusCancelled, r.Status(dependent))
	require.Equal(t, 1, r.Count(`task = 'started' and status = 'cancelled'`))
	require.Equal(t, id, event.Source)
	require.Nil(t, event.ExpiresAt)
}

// Without a reminder, only the claim can find the job.
func TestAClaimThatFindsAnExpiredJobStartsNoHandlerAndUsesNoAttemptAndNoToken(t *testing.T) {
	t.Parallel()
	hourly := rebase.Rate{Jobs: 1, Per: time.Hour, Burst: 1}
	for name, opts := range map[string]*rebase.TaskOptions{"plain": nil, "Rate": {Rate: hourly}, "LaneRate": {LaneRate: hourly}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := harness.NewRig(t)
			r.Exec(`insert into rebase.subscriptions (topic, task) values ('cancelled:t', 'subscriber')`)
			expired := r.EnqueueMany("t", 20, &options{Lane: "a"})
			r.Exec(`update rebase.jobs set expires_at = now()`)
			living := r.Enqueue("t", &options{Lane: "a", ExpiresIn: time.Hour})
			tally := harness.NewTally()
			w := r.Worker(&rebase.WorkerOptions{Concurrency: 1, PollInterval: harness.NoPolls})
			w.Register("t", tally.Handle, opts)
			r.Start(w)

			r.Ends(living, rebase.StatusSucceeded)
			tally.Once(t, []int64{living})
			for _, id := range expired {
				requireExpired(r, id, 0)
				require.Empty(t, r.Job(id).History)
			}
			require.Equal(t, len(expired), r.Count(`task = 'subscriber'`))
			require.Less(t, r.Count(`status = 'cancelled' and runs > 0`), len(expired)/2, "later claims first clear the head of the lane")
		})
	}
}

func TestARunningHandlerIsNotInterruptedAndNoRetryFollowsIt(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	succeeds, fails := r.Enqueue("t", inAnHour()), r.Enqueue("t", inAnHour())
	started, release := make(chan struct{}, 2), make(chan struct{})
	r.Handle("t", &rebase.WorkerOptions{Backoff: harness.At(time.Hour)}, func(ctx context.Context, j *rebase.Job) error {
		started <- struct{}{}
		<-release
		if j.ID == fails {
			return harness.ErrBoom
		}
		return ctx.Err()
	})
	harness.Await(t, started)
	harness.Await(t, started)
	pass(r, succeeds, fails)
	sweep(r)
	require.Equal(t, 2, r.Count(`status = 'running'`))

	close(release)
	r.Ends(succeeds, rebase.StatusSucceeded)
	r.Until(func() bool { sweep(r); return r.Status(fails) == rebase.StatusCancelled }, "the job is checked again")
	requireExpired(r, fails, 1)
	require.Equal(t, harness.ErrBoom.Error(), r.Job(fails).History[0].Error)
}

func TestAWorkerLearnsOfAnExpiryWithoutAPoll(t *testing.T) {
	t.Parallel()
	soon := &options{ExpiresIn: time.Millisecond}
	r := harness.NewRig(t)
	s := r.Sleeper(nil, "t")
	expires := func(id int64) func() bool { return func() bool { return r.Status(id) == rebase.StatusCancelled } }

	r.UntilWithoutHeartbeats(expires(r.Enqueue("unserved", soon)), "an enqueue of its own process")

	id := harness.One(t)(r.Elsewhere(rebase.Gated).Enqueue(t.Context(), "unserved", nil, soon))
	s.RenewNow()
	r.Until(expires(id), "a heartbeat finds that of another process")
}

func TestAWorkerEndsAWaitThatItHasBegunAtTheExpiry(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	w := r.Worker(&rebase.WorkerOptions{PollInterval: harness.NoPolls})
	w.Register("t", func(ctx context.Context, j *rebase.Job) error { return j.Sleep(ctx, "nap", time.Hour) }, nil)
	r.Start(w)
	r.WaitForSleep(w)
	id := harness.One(t)(r.Elsewhere(rebase.Gated).Enqueue(t.Context(), "t", nil, &options{ExpiresIn: time.Second}))
	r.UntilWithoutHeartbeats(func() bool { return r.Status(id) == rebase.StatusCancelled }, "the job has expired")
}

func TestARetryRemovesTheExpiry(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	ids := r.EnqueueMany("t", 2, inAnHour())
	pass(r, ids...)
	sweep(r)
	require.NoError(t, r.Q.Retry(t.Context(), ids[0]))
	_, err := r.Q.Redrive(t.Context(), rebase.Filter{Status: rebase.StatusCancelled}, 10)
	require.NoError(t, err)
	r.Once("t", nil, harness.Succeed)
	require.Equal(t, 2, r.Count(`status = 'succeeded' and expires_at is null`))
}

func TestAReplacementGivesTheWaitingJobItsOwnExpiry(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	id := r.Enqueue("t", &options{IdempotencyKey: "k", ExpiresIn: 9 * time.Hour})
	require.NoError(t, r.Q.PauseTask(t.Context(), "t"))
	replace := func(d time.Duration) *rebase.Job {
		r.Offer("t", &options{IdempotencyKey: "k", Replace: true, ExpiresIn: d})
		r.Once("t", nil, harness.Succeed)
		return r.Job(id)
	}
	require.InDelta(t, 20, time.Until(*replace(20 * time.Hour).ExpiresAt).Hours(), 0.5)
	require.Nil(t, replace(0).ExpiresAt)
	replace(time.Millisecond)
	r.Until(func() bool { sweep(r); return r.Status(id) == rebase.StatusCancelled }, "the shorter expiry has its reminder")
}

func TestAReplacementSurvivesTheExpiryOfTheJobThatHadItsKey(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	id := r.Enqueue("t", &options{IdempotencyKey: "k", ExpiresIn: time.Hour})
	r.Offer("t", &options{IdempotencyKey: "k", Replace: true, ExpiresIn: 2 * time.Hour})
	pass(r, id)
	r.Exec(`select rebase.expire(array[$1::bigint], 0)`, id)
	r.Once("t", nil, harness.Succeed)
	requireExpired(r, id, 0)
	require.Equal(t, 1, r.Count(`status = 'succeeded' and expires_at > now() + '90 min' and id in (select job from rebase.expiry_reminders)`))
}

func TestTheJobThatALeftOverSignalStartsHasTheExpiryOfItsItem(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	require.NoError(t, pgx.BeginFunc(t.Context(), r.Pool, func(tx pgx.Tx) error {
		for _, o := range []*options{{IdempotencyKey: "expires", ExpiresIn: time.Hour}, {IdempotencyKey: "stays"}} {
			if _, err := signal.SendOrStartTx(t.Context(), r.Q, tx, rebase.Item{Task: "t", Options: o}, 1); err != nil {
				return err
			}
		}
		return nil
	}))
	r.Once("t", nil, harness.Succeed) // it receives no signal
	require.Equal(t, 2, r.Count(`idempotency_key = 'expires' and expires_at = run_at + '1 h' and id in (select job from rebase.expiry_reminders)`))
	require.Equal(t, 2, r.Count(`idempotency_key = 'stays' and expires_at is null`))
}

func TestAReminderIsAtMostADayAheadAndEndsWithItsJob(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	month := &options{ExpiresIn: 30 * 24 * time.Hour}
	waits := r.Enqueue("unserved", month)
	r.Enqueue("t", month)
	r.Once("t", nil, harness.Succeed)
	r.Exec(`update rebase.expiry_reminders set at = at - interval '24 h'`)
	sweep(r)
	require.Equal(t, []int64{waits}, harness.List[int64](r, `select job from rebase.expiry_reminders where at > now()`))
	require.Equal(t, 1, reminders(r))
	require.Equal(t, rebase.StatusPending, r.Status(waits))
}

func TestALockedOrRejectedJobDelaysNoOtherExpiry(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	ids := r.EnqueueMany("t", 20, inAnHour())
	pass(r, ids...)
	r.Exec(`alter table rebase.jobs add constraint refusal check (id <> ` + harness.Itoa(ids[3]) + ` or status = 'pending')`)
	release := r.Hold(ids[0])
	sweep(r)
	require.Equal(t, []int64{ids[0], ids[3]}, r.Listed(rebase.Filter{Status: rebase.StatusPending}))
	r.Logged(1, "cancelling an expired job failed", "job_id="+harness.Itoa(ids[3]))

	release()
	r.Exec(`alter table rebase.jobs drop constraint refusal`)
	r.Until(func() bool { sweep(r); return r.Count(`status = 'pending'`) == 0 }, "both are checked again")
}

func TestTheJobsOfAScheduleExpireFromTheirSlotsUnlessTheyAreFiredByHand(t *testing.T) {
	t.Parallel()
	harness.AvoidClockBoundary()
	r := harness.NewRig(t)
	s := rebase.Schedule{ID: "s", Every: time.Hour, Task: "t", ExpiresIn: 2 * time.Hour, CatchUp: rebase.CatchUpAll(10)}
	require.NoError(t, r.Q.SetSchedule(t.Context(), s))
	r.Exec(`update rebase.schedules set next_slot = next_slot - interval '4 h', next_run_at = next_run_at - interval '4 h'`)
	r.Once("t", nil, harness.Succeed)
	require.Equal(t, []string{"cancelled", "cancelled", "succeeded", "succeeded"},
		harness.List[string](r, `select status from rebase.jobs where expires_at = slot + '2 h' order by slot`))

	require.NoError(t, r.Q.FireSchedule(t.Context(), "s"))
	_, err := r.Q.FireScheduleAt(t.Context(), "s", time.Now().Add(-48*time.Hour).Truncate(time.Hour))
	require.NoError(t, err)
	w := r.Worker(nil)
	w.Schedule(rebase.Schedule{ID: "start", Cron: harness.DistantCron(), Task: "t", ExpiresIn: 2 * time.Hour, RunOnStart: true})
	_, err = w.RunOnce(t.Context())
	require.NoError(t, err)
	require.Equal(t, 3, r.Count(`status = 'pending' and expires_at = created_at + '2 h' and id in (select job from rebase.expiry_reminders)`))
}

func TestTheWindowOfAScheduleDoesNotShortenTheLivesOfItsJobs(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	s := rebase.Schedule{ID: "s", Every: time.Hour, Task: "t", ExpiresIn: time.Minute, Window: time.Hour}
	require.NoError(t, r.Q.SetSchedule(t.Context(), s))
	r.Exec(`update rebase.schedules set next_slot = next_slot - interval '2 h', next_run_at = next_run_at - interval '2 h'`)
	r.Fired()
	require.Equal(t, stepper.ScheduleOffset(s)+time.Minute, harness.Ask[time.Duration](r, `select expires_at - slot from rebase.jobs`))

	for _, d := range []time.Duration{time.Hour, 0} {
		s.ExpiresIn = d
		require.NoError(t, r.Q.SetSchedule(t.Context(), s))
		for stored, err := range r.Q.Schedules(t.Context()) {
			require.NoError(t, err)
			require.Equal(t, d, stored.ExpiresIn)
		}
	}
}

func TestAnInvalidExpiryIsRefused(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	tx := r.Begin(pgx.TxOptions{})
	for reason, o := range map[string]options{
		"-1s is not between":    {ExpiresIn: -time.Second},
		"0 and ten years":       {ExpiresIn: 100_000 * time.Hour},
		"the unit is missing":   {ExpiresIn: 600},
		"1h0m0s ends after the": {ExpiresIn: time.Hour, RunAt: time.Date(9999, 12, 31, 23, 30, 0, 0, time.UTC)},
	} {
		_, err := r.Q.EnqueueTx(t.Context(), tx, "t", nil, &o)
		var refusal *rebase.PayloadError
		require.ErrorAs(t, err, &refusal)
		require.Equal(t, "expires_in", refusal.Field)
		require.Contains(t, refusal.Reason, reason)
	}
	require.NoError(t, tx.Commit(t.Context()))

	var invalid *rebase.ScheduleError
	require.ErrorAs(t, r.Q.SetSchedule(t.Context(), rebase.Schedule{ID: "s", Every: time.Hour, Task: "t", ExpiresIn: -1}), &invalid)
	require.Equal(t, "expires_in", invalid.Field)

	for _, members := range []string{`"expires_in": "0"`, `"expires_in": "-1 s"`, `"expires_in": "9000 years"`, `"expires_in": "0", "sequence": "s"`} {
		_, err := r.Pool.Exec(t.Context(), `select rebase.enqueue_many('[{"task": "t", `+members+`}]')`)
		harness.RequireState(t, err, "22023")
		require.ErrorContains(t, err, "expires_in")
	}
	require.Zero(t, r.Jobs())
}

func TestTheDocumentedRolesCanUseExpiryAndAReaderCannot(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	as := func(role string) *harness.Rig { return r.As(harness.Role(t, r.Pool, role)) }
	ids := []int64{
		as("producer").Enqueue("t", keyedForAnHour("k")),
		harness.Ask[int64](as("enqueuer"), `select id from rebase.enqueue_many('[{"task": "t", "expires_in": "1 h", "sequence": "s"}]')`),
	}
	pass(r, ids...)
	reader := as("reader")
	for _, call := range []string{
		`expire('{1}', 0)`, `check_expiry(array(select at from rebase.expiry_reminders), '{1,2}', 0)`, `watch_expiry(1, now())`,
		`remind(1, now())`, `add_expiry(1, now(), 't', null)`, `watch_new_jobs('{1}', array[now()])`,
		`end_expired('t', sha256('k'), 0)`, `vacate_key('t', substring(sha256('k') for 16), 0)`,
	} {
		_, err := reader.Pool.Exec(t.Context(), `select rebase.`+call)
		harness.RequireState(t, err, "42501")
	}
	sweep(as("worker"))
	require.Equal(t, 2, r.Count(`status = 'cancelled'`))
}

func TestEnqueuesWithAnExpiryDoNotAbortEachOtherInSerializableTransactions(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	serializable := pgx.TxOptions{IsoLevel: pgx.Serializable}
	txs := []pgx.Tx{r.Begin(serializable), r.Begin(serializable)}
	for i := range 6 {
		_, err := r.Q.EnqueueTx(t.Context(), txs[i%2], "t", nil, keyedForAnHour([]string{"", "", "a", "b", "c", "d"}[i]))
		require.NoError(t, err)
	}
	for _, tx := range txs {
		require.NoError(t, tx.Commit(t.Context()))
	}
}

func TestOnlyAnEnqueueWithAnExpiryNeedsItsMigration(t *testing.T) {
	t.Parallel()
	r := harness.NewRigOn(t, pgtest.Empty(t))
	r.MigrateTo(33)
	for _, o := range []*options{nil, harness.Keyed("k"), harness.Replaced("k"), {Sequence: "s"}, harness.Above(rebase.Item{Task: "c"})} {
		r.Offer("t", o)
		_, err := r.Q.EnqueueMany(t.Context(), []rebase.Item{{Task: "t", Options: o}, {Task: "u"}})
		require.NoError(t, err)
	}
	require.NoError(t, pgx.BeginFunc(t.Context(), r.Pool, func(tx pgx.Tx) error {
		if _, err := rebase.Topic[int]("event").PublishTx(t.Context(), r.Q, tx, 1, &options{Sequence: "s"}); err != nil {
			return err
		}
		_, err := signal.SendOrStartTx(t.Context(), r.Q, tx, rebase.Item{Task: "t", Options: harness.Keyed("k")}, 1)
		return err
	}))
	_, err := r.Q.Enqueue(t.Context(), "t", nil, keyedForAnHour("k"))
	require.Contains(t, strings.ToLower(err.Error()), "migrat")
}
