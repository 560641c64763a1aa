package schedules_test

// Whether a schedule is accepted can depend on the stored one, and on the live workers.

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// cleaner returns a worker that declares the schedule "cleanup" for a task, and handles these tasks.
func cleaner(r *harness.Rig, task string, handles ...string) *rebase.Worker {
	w := r.Worker(nil)
	w.Schedule(rebase.Schedule{ID: "cleanup", Cron: harness.DistantCron(), Task: task})
	for _, name := range handles {
		w.Register(name, harness.Succeed, nil)
	}
	return w
}

// startCleaner runs such a worker, and waits until it is alive and the schedule has its task.
func startCleaner(r *harness.Rig, task string, handles ...string) *harness.Running {
	const workers = `select count(*)::int from rebase.workers`
	before := harness.Ask[int](r, workers)
	running := r.Start(cleaner(r, task, handles...))
	r.Until(func() bool {
		return harness.Ask[int](r, workers) > before && harness.Ask[bool](r, `select exists (select from rebase.schedules where task = $1)`, task)
	}, "the worker has declared the schedule")
	return running
}

func once(r *harness.Rig, w *rebase.Worker) error {
	_, err := w.RunOnce(r.T.Context())
	return err
}

// refusal returns the error of a Run that must not start.
func refusal(r *harness.Rig, w *rebase.Worker) error {
	ctx, cancel := context.WithTimeout(r.T.Context(), 10*time.Second)
	defer cancel()
	return w.Run(ctx)
}

func TestASecondServiceCannotTakeTheIDOfALiveSchedule(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := newRig(t)
	require.NoError(t, once(r, cleaner(r, "orders", "orders"))) // the row names this worker, and not the live one
	orders := startCleaner(r, "orders", "orders")
	requireRefused(t, once(r, cleaner(r, "images", "images")), "task", `for the task "orders"`)
	requireRefused(t, refusal(r, cleaner(r, "images")), "task", `for the task "orders"`)
	require.Equal(t, "orders", state(r, "cleanup").Task)
	require.NoError(t, once(r, cleaner(r, "orders")), "the same task is no conflict")

	require.NoError(t, orders.Stop())
	require.NoError(t, once(r, cleaner(r, "images", "images")))
	require.Equal(t, "images", state(r, "cleanup").Task)
}

func TestTheTaskOfAScheduleCanBeRenamedAndRolledBack(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := newRig(t)
	startCleaner(r, "old", "old")
	startCleaner(r, "new", "old", "new")
	startCleaner(r, "old", "old")
}

func TestADeadWorkerKeepsNoSchedule(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := newRig(t)
	require.NoError(t, once(r, cleaner(r, "orders")))
	r.Exec(`insert into rebase.workers (id, host, tasks, concurrency, lease) select declared_by, 'h', '{}', 1, '5 min' from rebase.schedules`)
	requireRefused(t, once(r, cleaner(r, "images")), "task", `"orders"`)
	r.Exec(`update rebase.workers set seen_at = now() - interval '1 hour'`)
	require.NoError(t, once(r, cleaner(r, "images")))
}

func TestEachDeclarationOfAWorkerIsChecked(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := newRig(t)
	startCleaner(r, "orders", "orders")
	amongOthers := func(s rebase.Schedule) *rebase.Worker {
		w := declaring(r, rebase.Schedule{ID: "a", Cron: harness.DistantCron(), Task: "orders"})
		w.Schedule(s)
		w.Schedule(rebase.Schedule{ID: "z", Cron: harness.DistantCron(), Task: "orders"})
		return w
	}
	rival := rebase.Schedule{ID: "cleanup", Cron: harness.DistantCron(), Task: "images"}
	requireRefused(t, once(r, amongOthers(rival)), "task", `for the task "orders"`)
	local := rebase.Schedule{ID: "local", Every: time.Hour + time.Second, Zone: "Asia/Tokyo", Task: "t"}
	requireRefused(t, once(r, amongOthers(local)), "zone", "use Cron")
}

func TestADeadWorkerThatHandledBothTasksAllowsNoRenaming(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := newRig(t)
	startCleaner(r, "orders", "orders")
	r.Exec(`insert into rebase.workers (id, host, tasks, concurrency, lease, seen_at)
		values ('dead', 'h', '{orders, images}', 1, '5 min', now() - interval '1 hour')`)
	requireRefused(t, once(r, cleaner(r, "images", "images")), "task", `for the task "orders"`)
}

// The verdict advises the operator to delete such a schedule.
func TestADeclaredScheduleIsOrphanedOnlyIfAllLiveWorkersReportThatTheyLackIt(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	require.NoError(t, once(r, cleaner(r, "orders")))
	set(r, rebase.Schedule{ID: "stored", Cron: harness.DistantCron(), Task: "orders"})
	for workers, orphaned := range map[string]bool{
		`('{}', '0')`:                          true,
		`('{}', '0'), ('{cleanup}', '0')`:      false,
		`('{}', '0'), (null, '0')`:             false,
		`('{}', '0'), ('{cleanup}', '1 hour')`: true,
		`('{}', '0'), (null, '1 hour')`:        true,
		`('{}', '1 hour')`:                     false,
	} {
		r.Exec(`delete from rebase.workers;
			insert into rebase.workers (id, host, tasks, concurrency, lease, schedules, seen_at)
			select gen_random_uuid(), 'h', '{}', 1, '5 min', w.schedules::text[], now() - w.silence::interval
			from (values ` + workers + `) w (schedules, silence)`)
		require.Equal(t, orphaned, state(r, "cleanup").Orphaned, workers)
		require.False(t, state(r, "stored").Orphaned, workers)
	}
}
