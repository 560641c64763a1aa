package schedules_test

// These tests cover the operations of operators and running programs on schedules, and how
// workers react to them immediately.

import (
	"context"
	"fmt"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// Run now: a job alongside the slots, which stay as they are, even while the schedule is
// paused.
func TestFireScheduleMakesAJobBesideTheSlots(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	set(r, rebase.Schedule{ID: "a", Cron: "0 0 1 1 *", Task: "report", Lane: "north", Payload: 7, MaxAttempts: 2, Meta: map[string]string{"k": "v"}})
	before := state(r, "a")
	require.NoError(t, r.Q.FireSchedule(t.Context(), "a"))
	require.Equal(t, before, state(r, "a"))
	j := onlyJob(r)
	require.Empty(t, j.IdempotencyKey)
	require.Equal(t, "north", j.Lane)
	require.JSONEq(t, "7", string(j.Payload))
	require.Equal(t, 2, j.MaxAttempts)
	require.Equal(t, map[string]string{"k": "v"}, j.Meta)
	require.NoError(t, r.Q.PauseSchedule(t.Context(), "a"))
	require.NoError(t, r.Q.FireSchedule(t.Context(), "a"))
	require.Equal(t, 2, r.Count(`true`))
}

// newSleeper returns a rig, and a function that waits until all connections of the rig,
// including those of its workers, have had nothing to do for a while.
func newSleeper(t *testing.T) (r *harness.Rig, sleeps func()) {
	r = newRigOn(t, pgtest.NewWith(t, func(c *pgxpool.Config) { c.ConnConfig.RuntimeParams["application_name"] = "sleeper" }))
	watcher := harness.NewRigOn(t, pgtestPool(t, r, 2))
	return r, func() {
		watcher.Until(func() bool {
			return harness.Ask[bool](watcher, `select count(*) > 1 and bool_and(state = 'idle' and state_change < now() - interval '400 milliseconds')
				from pg_stat_activity where application_name = 'sleeper' and datname = current_database()`)
		}, "the worker sleeps")
	}
}

// A worker of the same process is woken by FireSchedule and by its own firing without any
// NOTIFY.
func TestFiringWakesTheProcessesOwnWorker(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r, sleeps := newSleeper(t)
	r.Q = rebase.New(r.Pool, &rebase.Options{Notify: rebase.Never, Logger: harness.Quiet()})
	ran := make(chan string, 10)
	w := r.Worker(&rebase.WorkerOptions{PollOnly: true, PollInterval: harness.Patience * 2})
	w.Register("report", func(_ context.Context, j *rebase.Job) error {
		ran <- j.IdempotencyKey
		return nil
	}, nil)
	r.Start(w)
	set(r, rebase.Schedule{ID: "a", Cron: "0 0 1 1 *", Task: "report"})
	sleeps()
	require.NoError(t, r.Q.FireSchedule(t.Context(), "a"))
	require.Empty(t, harness.Await(t, ran))
	set(r, minutely("b"))
	r.Due("b", 0)
	sleeps()
	set(r, rebase.Schedule{ID: "a", Cron: "0 0 2 1 *", Task: "report"}) // notifies the worker
	require.Contains(t, harness.Await(t, ran), "b@")
}

// A worker elsewhere is notified of a change by NOTIFY: it doesn't wait for its next poll,
// which is minutes away.
func TestChangeReachesWorkersElsewhere(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := newRig(t)
	ran := make(chan string, 10)
	w := r.Worker(&rebase.WorkerOptions{PollInterval: harness.NoPolls})
	w.Register("report", func(_ context.Context, j *rebase.Job) error {
		ran <- j.IdempotencyKey
		return nil
	}, nil)
	r.Start(w)
	r.WaitForSleep(w)
	r.SkipHeartbeats() // a heartbeat also finds due schedules
	elsewhere := harness.NewRigOn(t, r.Pool)
	r.Exec(`insert into rebase.schedules (id, task, cron, zone, next_slot, next_run_at)
		select 'a', 'report', '* * * * *', 'UTC', date_trunc('minute', now()), date_trunc('minute', now())`)
	set(elsewhere, rebase.Schedule{ID: "b", Cron: "0 0 1 1 *", Task: "report"})
	require.Contains(t, harness.Await(t, ran), "a@")
	require.NoError(t, elsewhere.Q.FireSchedule(t.Context(), "b"))
	for key := harness.Await(t, ran); key != ""; key = harness.Await(t, ran) {
		require.Contains(t, key, "a@", "the next minute can begin during the test")
	}
}

// A row that was moved by SQL, without a notification, is noticed along with a renewal.
func TestRowMovedBySQLIsNoticedByARunningWorker(t *testing.T) {
	t.Parallel()
	r, sleeps := newSleeper(t)
	w := r.Worker(nil)
	w.Schedule(rebase.Schedule{ID: "a", Cron: "0 0 1 1 *", Task: "report"})
	r.Start(w)
	r.Until(func() bool { return harness.Ask[int](r, `select count(*)::int from rebase.schedules`) == 1 }, "it is declared")
	sleeps()
	r.Exec(`update rebase.schedules set next_run_at = now()`)
	r.RenewUntil(w, func() bool { return r.Count(`slot is not null`) == 1 }, "it has fired")
}

// A deleted schedule is gone, its jobs stay; one that code declares comes back.
func TestDeletedScheduleLeavesItsJobs(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	f := firer(r, minutely("code"))
	require.NoError(t, f.Tend(t.Context()))
	set(r, minutely("a"))
	r.Due("a", 0)
	r.Fired()
	for _, id := range []string{"a", "code"} {
		require.NoError(t, r.Q.DeleteSchedule(t.Context(), id))
	}
	require.Zero(t, harness.Ask[int](r, `select count(*)::int from rebase.schedules`))
	require.Equal(t, 1, r.Count(`true`))
	require.NoError(t, f.Tend(t.Context()))
	require.Equal(t, []string{"code"}, scheduleIDs(t, r))
}

func scheduleIDs(t *testing.T, r *harness.Rig) []string {
	rows, err := r.Pool.Query(t.Context(), `select id from rebase.schedules order by id`)
	require.NoError(t, err)
	ids, err := pgx.CollectRows(rows, pgx.RowTo[string])
	require.NoError(t, err)
	return ids
}

// An operation on a schedule that does not exist returns ErrNotFound.
func TestOperationsOnNoScheduleSayNotFound(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	for name, do := range map[string]func(context.Context, string) error{
		"pause": r.Q.PauseSchedule, "resume": r.Q.ResumeSchedule, "delete": r.Q.DeleteSchedule, "fire": r.Q.FireSchedule,
	} {
		err := do(t.Context(), "nothing")
		require.ErrorIs(t, err, rebase.ErrNotFound, name)
		require.ErrorContains(t, err, name+` schedule "nothing"`)
	}
}

// RunOnce declares and fires all schedules that are due, even if they are more than one poll
// takes in, and runs their jobs; a worker without tasks also fires.
func TestRunOnceFiresAllThatIsDue(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := newRig(t)
	for _, task := range []string{"report", ""} {
		r.Exec(`truncate rebase.jobs, rebase.schedules, rebase.schedule_slots`)
		r.Exec(`insert into rebase.schedules (id, task, cron, zone, next_slot, next_run_at)
			select 's' || i, 'report', '0 0 1 1 *', 'UTC', date_trunc('year', now(), 'UTC'), date_trunc('year', now(), 'UTC') from generate_series(1, 350) i`)
		if task == "" {
			r.Fired()
		} else {
			require.Equal(t, 350, r.Once(task, nil, harness.Succeed))
		}
		require.Equal(t, 350, r.Count(`slot is not null`), "%q", task)
	}
}

// Resuming takes the next slot of the schedule as it is then, though it was edited meanwhile.
func TestResumeAfterAnEditTakesTheEditedSlots(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	set(r, minutely("a"))
	require.NoError(t, r.Q.PauseSchedule(t.Context(), "a"))
	set(r, rebase.Schedule{ID: "a", Cron: "0 0 1 1 *", Task: "report"})
	require.NoError(t, r.Q.ResumeSchedule(t.Context(), "a"))
	require.Equal(t, "01-01 00:00", fmt.Sprint(state(r, "a").NextRunAt.Format("01-02 15:04")))
}
