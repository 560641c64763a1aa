package schedules_test

// A worker that has handled a slot plans the next one. No heartbeat runs in these tests.

import (
	"context"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/bridge"
	"github.com/rebasejobs/rebase/internal/test/harness"
)

func TestAWorkerPlansTheNextSlotOfAScheduleThatWasDue(t *testing.T) {
	t.Parallel()
	for name, prepare := range map[string]func(r *harness.Rig){
		"it fires the schedule": func(*harness.Rig) {},
		"the last job has not ended": func(r *harness.Rig) {
			r.Exec(`update rebase.schedules set no_overlap = true, last_job = $1`, r.Enqueue("tick", nil))
		},
		"another worker is firing the schedule": func(r *harness.Rig) {
			tx, err := r.Pool.Begin(r.T.Context())
			require.NoError(r.T, err)
			r.T.Cleanup(func() { _ = tx.Rollback(r.T.Context()) }) // the context has ended, so this closes the connection
			_, err = tx.Exec(r.T.Context(), `select from rebase.schedules for update`)
			require.NoError(r.T, err)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newRig(t)
			require.LessOrEqual(t, waitAfterASlot(r, prepare), time.Second+time.Millisecond)
		})
	}
}

func TestASlowFiringDoesNotDelayTheNextSlot(t *testing.T) {
	t.Parallel()
	wait := waitAfterASlot(newRig(t), func(r *harness.Rig) {
		r.Exec(`create function slow() returns trigger language plpgsql as $$ begin perform pg_catalog.pg_sleep(1); return new; end $$`)
		r.Exec(`create trigger slow before insert on rebase.jobs for each row execute function slow()`)
	})
	require.LessOrEqual(t, wait, time.Millisecond)
}

// waitAfterASlot returns how long a worker sleeps after a slot of a schedule that is due every second.
func waitAfterASlot(r *harness.Rig, prepare func(*harness.Rig)) time.Duration {
	set(r, rebase.Schedule{ID: "tick", Every: time.Second, Task: "tick"})
	shift(r, time.Second)
	prepare(r)
	f := firer(r)
	f.AsRun()
	wait, err := f.Duty(r.T.Context(), time.Now())
	require.NoError(r.T, err)
	return wait
}

// Otherwise RunOnce would never return if the jobs take longer than the interval.
func TestRunOnceDoesNotPlanTheNextSlotOfAScheduleThatItHasFired(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	set(r, rebase.Schedule{ID: "tick", Every: time.Second, Task: "tick"})
	shift(r, time.Second)
	wait, err := firer(r).Duty(t.Context(), time.Now())
	require.NoError(t, err)
	require.Equal(t, 1, r.Count(`true`))
	require.Greater(t, wait, 2*time.Second)
}

func TestAScheduleThatWasSetBeforeListenWorkedIsPlanned(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	listen := make(chan struct{})
	w := r.Worker(&rebase.WorkerOptions{Listen: func(ctx context.Context) (*pgx.Conn, error) {
		select {
		case <-listen:
		case <-ctx.Done():
		}
		return pgx.ConnectConfig(ctx, r.Pool.Config().ConnConfig)
	}})
	w.Register("report", harness.Succeed, nil)
	r.Start(w)
	r.Until(func() bool { return bridge.CurrentRun(w) != nil }, "the worker runs")
	f := bridge.CurrentRun(w).Firer
	r.Until(func() bool { return time.Until(f.At()) > 10*time.Second }, "it has found no schedule")
	planned := f.At()

	// A heartbeat finds only schedules that are due.
	r.Exec(`insert into rebase.schedules (id, task, cron, zone, next_run_at) values ('s', 'report', '@daily', 'UTC', now() + interval '40 seconds')`)
	close(listen)
	r.Until(func() bool { return f.At().Before(planned) }, "it plans the schedule")
}
