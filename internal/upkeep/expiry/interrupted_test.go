package expiry_test

// A shutdown, a handover or a crash lets no started job expire.

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/bridge"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// order charges and ships. meanwhile runs during the charge.
func order(r *harness.Rig, meanwhile func(context.Context) error) rebase.Handler {
	return func(ctx context.Context, j *rebase.Job) error {
		if _, err := rebase.Step(ctx, j, "charge", func(ctx context.Context) (int, error) { return 1, meanwhile(ctx) }); err != nil {
			return err
		}
		_, err := rebase.Step(ctx, j, "ship", func(ctx context.Context) (int, error) {
			_, err := r.Q.Enqueue(ctx, "shipment", nil, nil)
			return 1, err
		})
		return err
	}
}

func TestALongScheduledJobFinishesThroughADeployAndThroughAKill(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	for name, interrupt := range map[string]func(r *harness.Rig, outlast func()){
		"a handover": func(r *harness.Rig, outlast func()) {
			began, stopping := make(chan struct{}), make(chan struct{})
			w := r.Worker(&rebase.WorkerOptions{ShutdownTimeout: harness.Patience})
			w.Register("t", order(r, func(context.Context) error { close(began); <-stopping; return nil }), nil)
			running := r.Start(w)
			harness.Await(r.T, began)
			outlast()
			bridge.CurrentRun(w).Dispatcher.EndSteps(time.Now())
			running.Cancel()
			close(stopping)
			require.NoError(r.T, running.Stop())
		},
		"a shutdown": func(r *harness.Rig, outlast func()) {
			began := make(chan struct{})
			w := r.Worker(&rebase.WorkerOptions{ShutdownTimeout: harness.Patience})
			w.Register("t", order(r, func(ctx context.Context) error { close(began); return harness.UntilDone(ctx, nil) }), nil)
			running := r.Start(w)
			harness.Await(r.T, began)
			outlast()
			require.NoError(r.T, r.StopNow(w, running))
		},
		"a kill": func(r *harness.Rig, outlast func()) {
			r.Crash("t", nil, func(*rebase.Job) bool { outlast(); return true })
			r.Reap()
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := harness.NewRig(t)
			s := rebase.Schedule{ID: "s", Cron: harness.DistantCron(), Task: "t", ExpiresIn: 10 * time.Minute}
			require.NoError(t, r.Q.SetSchedule(t.Context(), s))
			require.NoError(t, r.Q.FireSchedule(t.Context(), "s"))
			interrupt(r, func() { r.Later("1 hour") })
			require.Equal(t, 1, r.Count(`status = 'pending' and task = 't'`))

			r.Later("4 min")
			sweep(r)
			r.Once("t", nil, order(r, func(context.Context) error { return nil }))
			require.Equal(t, 1, r.Count(`task = 't' and status = 'succeeded' and attempts = 1`))
			require.Equal(t, 1, r.Count(`task = 'shipment'`))
		})
	}
}

func TestAnInterruptedJobExpiresIfItDoesNotStartAgainWithinFiveMinutes(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	id := r.Enqueue("t", inAnHour())
	r.Crash("t", nil, harness.Always)
	r.Later("2 hours")
	r.Reap()
	sweep(r)
	require.Equal(t, rebase.StatusPending, r.Status(id))
	r.Later("5 min")
	sweep(r)
	requireExpired(r, id, 0)
}

func TestACrashShortensNoExpiryAndSavesNoJobThatWasClaimedTooLate(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	late, long, endless := r.Enqueue("t", inAnHour()), r.Enqueue("t", inAnHour()), r.Enqueue("t", nil)
	pass(r, late)
	before := harness.List[*time.Time](r, `select expires_at from rebase.jobs order by id`)
	_, err := harness.NewStepper(t, r.Pool, nil, "t").Claim("t", 3, false, false)
	require.NoError(t, err)
	require.Equal(t, 3, r.Count(`status = 'running'`))
	r.Expire()
	r.Reap()
	require.Equal(t, 3, r.Count(`status = 'pending' and id = any($1)`, []int64{late, long, endless}))
	require.Equal(t, before, harness.List[*time.Time](r, `select expires_at from rebase.jobs order by id`))
}
