package schedules_test

// Schedules that are set and deleted in the caller's transaction.

import (
	"context"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/bridge"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func openTx(r *harness.Rig) pgx.Tx {
	tx, err := r.Pool.Begin(r.T.Context())
	require.NoError(r.T, err)
	r.T.Cleanup(func() { _ = tx.Rollback(context.Background()) }) // after a commit it does nothing
	return tx
}

func yearly(id, task string) rebase.Schedule {
	return rebase.Schedule{ID: id, Cron: "@yearly", Task: task}
}

func tasksOfSchedules(r *harness.Rig) []string {
	return harness.List[string](r, `select id || ' ' || task from rebase.schedules order by id`)
}

func TestSchedulesChangeIfAndOnlyIfTheirTransactionCommits(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	ctx := t.Context()
	require.NoError(t, r.Q.SetSchedule(ctx, yearly("changed", "old")))
	require.NoError(t, r.Q.SetSchedule(ctx, yearly("deleted", "old")))
	change := func() pgx.Tx {
		tx := openTx(r)
		require.NoError(t, r.Q.SetScheduleTx(ctx, tx, yearly("added", "new")))
		require.NoError(t, r.Q.SetScheduleTx(ctx, tx, yearly("changed", "new")))
		require.NoError(t, r.Q.DeleteScheduleTx(ctx, tx, "deleted"))
		return tx
	}
	require.NoError(t, change().Rollback(ctx))
	require.Equal(t, []string{"changed old", "deleted old"}, tasksOfSchedules(r))
	require.NoError(t, change().Commit(ctx))
	require.Equal(t, []string{"added new", "changed new"}, tasksOfSchedules(r))
}

func TestAnInvalidScheduleAndAnUnknownIDLeaveTheTransactionUsable(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	tx := openTx(r)
	for field, s := range map[string]rebase.Schedule{
		"id":           yearly("a\x00", "t"),
		"cron":         {ID: "s", Cron: "? * * * *", Task: "t"},
		"zone":         {ID: "s", Cron: "@daily", Zone: "Mars", Task: "t"},
		"payload":      {ID: "s", Cron: "@daily", Task: "t", Payload: "\x00"},
		"run_on_start": {ID: "s", Cron: "@daily", Task: "t", RunOnStart: true},
	} {
		var invalid *rebase.ScheduleError
		require.ErrorAs(t, r.Q.SetScheduleTx(t.Context(), tx, s), &invalid)
		require.Equal(t, field, invalid.Field)
	}
	for _, id := range []string{"unknown", "", "a\x00", "\xff"} {
		require.ErrorIs(t, r.Q.DeleteScheduleTx(t.Context(), tx, id), rebase.ErrNotFound)
	}
	require.NoError(t, r.Q.SetScheduleTx(t.Context(), tx, yearly("s", "t")))
	require.NoError(t, tx.Commit(t.Context()))
	require.Equal(t, []string{"s t"}, tasksOfSchedules(r))
}

// Without the notification or the queries of Expect, the worker would find the schedule only with a heartbeat.
func TestAWorkerFiresAScheduleSoonAfterItsCommit(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	for name, c := range map[string]struct {
		notify          rebase.NotifyMode
		pollOnly, apart bool
	}{"another process": {apart: true}, "no LISTEN": {pollOnly: true}, "no NOTIFY": {notify: rebase.Never}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := harness.NewRigWith(t, pgtest.New(t), &rebase.Options{Notify: c.notify})
			s := r.Drowsy(&rebase.WorkerOptions{PollInterval: harness.NoPolls, PollOnly: c.pollOnly}, "t")
			r.Until(func() bool {
				run := bridge.CurrentRun(s.Worker)
				started := run != nil && len(r.Log.Matching("worker started")) == 1 && (c.pollOnly || s.Listening())
				return started && !run.Firer.Due(time.Now().Add(harness.Patience))
			}, "the worker plans no query for schedules")
			q := r.Q
			if c.apart {
				q = r.Elsewhere(rebase.Gated)
			}
			tx := openTx(r)
			require.NoError(t, q.SetScheduleTx(t.Context(), tx, rebase.Schedule{ID: "s", Every: time.Second, Task: "t"}))
			require.NoError(t, tx.Commit(t.Context()))
			harness.AwaitWithoutHeartbeats(r, s.Began)
		})
	}
}

func TestAnOpenTransactionDelaysNoOtherScheduleAndNoJob(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	ctx := t.Context()
	for _, id := range []string{"changed", "deleted", "unchanged", "other"} {
		require.NoError(t, r.Q.SetSchedule(ctx, rebase.Schedule{ID: id, Cron: "* * * * *", Task: id}))
		r.Due(id, 0)
	}
	tx := openTx(r)
	require.NoError(t, r.Q.SetScheduleTx(ctx, tx, rebase.Schedule{ID: "changed", Cron: "* * * * *", Task: "new"}))
	require.NoError(t, r.Q.SetScheduleTx(ctx, tx, rebase.Schedule{ID: "unchanged", Cron: "* * * * *", Task: "unchanged"}))
	require.NoError(t, r.Q.DeleteScheduleTx(ctx, tx, "deleted"))
	r.Handle("other", nil, harness.Succeed)
	r.Until(func() bool { return r.Count(`task = 'other' and status = 'succeeded'`) > 0 }, "the other schedule has fired")
	require.Equal(t, []string{"other", "unchanged"}, harness.List[string](r, `select distinct task from rebase.jobs order by task`))
	require.NoError(t, tx.Commit(ctx))
	r.Until(func() bool { return r.Count(`task = 'new'`) > 0 }, "the changed schedule has fired")
	require.Zero(t, r.Count(`task in ('changed', 'deleted')`))
}

func TestAnUnchangedScheduleIsSetAgainAfterAConcurrentDeletion(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	ctx := t.Context()
	require.NoError(t, r.Q.SetSchedule(ctx, yearly("s", "t")))
	deleting, setting := openTx(r), openTx(r)
	require.NoError(t, r.Q.DeleteScheduleTx(ctx, deleting, "s"))
	set := make(chan error, 1)
	go func() { set <- r.Q.SetScheduleTx(ctx, setting, yearly("s", "t")) }()
	r.Until(func() bool {
		return len(set) == 1 || harness.Ask[bool](r, `select exists (select from pg_stat_activity where datname = current_database() and wait_event_type = 'Lock')`)
	}, "the call waits")
	require.NoError(t, deleting.Commit(ctx))
	require.NoError(t, harness.Await(t, set))
	require.NoError(t, setting.Commit(ctx))
	require.Equal(t, []string{"s t"}, tasksOfSchedules(r))
}

func TestAQuestionMarkIsStoredAsAStar(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	for id, cron := range map[string]string{"a": "0 3 ? * MON", "b": "0 3 * * MON", "c": "0 3 15 * ?", "d": "0 3 15 * *"} {
		require.NoError(t, r.Q.SetSchedule(t.Context(), rebase.Schedule{ID: id, Cron: cron, Task: "t"}))
	}
	stored := harness.List[string](r, `select cron || to_char(next_slot at time zone 'UTC', case when id < 'c' then ' Dy' else ' DD' end) from rebase.schedules order by id`)
	require.Equal(t, []string{"0 3 * * MON Mon", "0 3 * * MON Mon", "0 3 15 * * 15", "0 3 15 * * 15"}, stored)
}
