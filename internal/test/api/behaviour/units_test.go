package behaviour_test

// A bare number in a time.Duration counts nanoseconds. Options refuse it, unless a caller can compute them from a clock.

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/webhook"
)

const unitIsMissing = "90ns is less than a millisecond: the unit is missing"

func TestAnOptionWithoutItsUnitPanicsAtTheStart(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	worker := func(o rebase.WorkerOptions) func() { return func() { rebase.NewWorker(r.Q, &o) } }
	task := func(o rebase.TaskOptions) func() {
		return func() { rebase.NewWorker(r.Q, nil).Register("t", harness.Succeed, &o) }
	}
	for name, start := range map[string]func(){
		"NewWorker: option Retention.Succeeded": worker(rebase.WorkerOptions{Retention: rebase.Retention{Succeeded: 90}}),
		"NewWorker: option Retention.Failed":    worker(rebase.WorkerOptions{Retention: rebase.Retention{Failed: 90}}),
		"NewWorker: option Timeout":             worker(rebase.WorkerOptions{Timeout: 90}),
		"NewWorker: option ShutdownTimeout":     worker(rebase.WorkerOptions{ShutdownTimeout: 90}),
		"NewWorker: option PollInterval":        worker(rebase.WorkerOptions{PollInterval: 90}),
		"NewWorker: option VisibilityTimeout":   worker(rebase.WorkerOptions{VisibilityTimeout: 90}),
		`"t": option Timeout`:                   task(rebase.TaskOptions{Timeout: 90}),
		`"t": option StartWithin`:               task(rebase.TaskOptions{StartWithin: 90}),
		`"t": option Rate: Per`:                 task(rebase.TaskOptions{Rate: rebase.Rate{Jobs: 1, Per: 90}}),
		"Exponential:":                          func() { rebase.Exponential(90, 2, time.Hour) },
		"rebase: Exponential:":                  func() { rebase.Exponential(time.Second, 2, 90) },
		"ClientOptions.Timeout":                 func() { webhook.NewClient(&webhook.ClientOptions{Timeout: 90}) },
		"option Timeout":                        func() { webhook.New(r.Q, struct{ webhook.Store }{}, &webhook.Options{Timeout: 90}) },
	} {
		func() {
			defer func() { require.Contains(t, fmt.Sprint(recover()), name+" "+unitIsMissing) }()
			start()
		}()
	}
	require.NotPanics(t, worker(rebase.WorkerOptions{Timeout: -1, PollInterval: time.Millisecond, Retention: rebase.Retention{Failed: -1}}))
}

func TestAnOptionOfACallWithoutItsUnitIsAnError(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	enqueue := func(o rebase.EnqueueOptions) error {
		o.IdempotencyKey = "k"
		_, err := r.Q.Enqueue(t.Context(), "t", nil, &o)
		return err
	}
	_, _, tried := rebase.Try(t.Context(), &rebase.Job{}, "s", func(context.Context) (int, error) { return 0, nil }, &rebase.TryOptions{Timeout: 90})
	for field, err := range map[string]error{
		"unique_for": enqueue(rebase.EnqueueOptions{UniqueFor: 90}),
		"debounce":   enqueue(rebase.EnqueueOptions{Debounce: 90}),
		"max_wait":   enqueue(rebase.EnqueueOptions{Debounce: time.Second, MaxWait: 90}),
		"timeout":    tried,
	} {
		e, ok := errors.AsType[*rebase.PayloadError](err)
		require.True(t, ok, "%s: %v", field, err)
		require.Equal(t, field, e.Field)
		require.Contains(t, e.Reason, unitIsMissing)
	}
	require.ErrorContains(t, r.Q.SetSchedule(t.Context(), rebase.Schedule{ID: "s", Task: "t", Cron: "@daily", Window: 90}), "window: "+unitIsMissing)
	require.ErrorContains(t, r.Q.SetSchedule(t.Context(), rebase.Schedule{ID: "s", Task: "t", Every: 90}), "every: "+unitIsMissing)
	require.NoError(t, enqueue(rebase.EnqueueOptions{Delay: 90}), "time.Until can return any delay")
}

func TestAStoredScheduleWithATinyWindowKeepsFiring(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	require.NoError(t, r.Q.SetSchedule(t.Context(), rebase.Schedule{ID: "s", Task: "t", Cron: "* * * * *"}))
	r.Exec(`update rebase.schedules set spread = '3 microseconds'`)
	r.Due("s", 1)
	r.Fired()
	require.Positive(t, r.Jobs())
}
