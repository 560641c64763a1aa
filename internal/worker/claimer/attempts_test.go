package claimer_test

import (
	"context"
	"math"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
)

// MaxAttempts of workers and tasks.

func TestMaxAttemptsComeFromTheEnqueueElseTheTaskElseTheWorker(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	w := r.Worker(&rebase.WorkerOptions{MaxAttempts: 4})
	fail := func(context.Context, *rebase.Job) error { return harness.ErrBoom }
	w.Register("worker", fail, nil)
	w.Register("task", fail, &rebase.TaskOptions{MaxAttempts: 2})
	w.Register("three", fail, &rebase.TaskOptions{MaxAttempts: 3})
	want := map[int64]int{}
	for task, most := range map[string]int{"worker": 4, "task": 2, "three": 3} {
		for _, opts := range []*rebase.EnqueueOptions{nil, {IdempotencyKey: "k"}, {Delay: time.Microsecond}} {
			want[r.Enqueue(task, opts)] = most
		}
		for _, id := range r.EnqueueMany(task, 2, nil) {
			want[id] = most
		}
		want[harness.Ask[int64](r, "select rebase.enqueue($1)", task)] = most
		want[harness.Ask[int64](r, `select id from rebase.enqueue_many(jsonb_build_array(jsonb_build_object('task', $1::text)))`, task)] = most
		for _, chosen := range []int{1, 3, 5} { // 3 is the default and was chosen all the same
			want[r.Enqueue(task, &rebase.EnqueueOptions{MaxAttempts: chosen})] = chosen
			want[r.Enqueue(task, &rebase.EnqueueOptions{MaxAttempts: chosen, IdempotencyKey: string(rune('a' + chosen))})] = chosen
			for _, id := range r.EnqueueMany(task, 2, &rebase.EnqueueOptions{MaxAttempts: chosen}) {
				want[id] = chosen
			}
			done, err := r.Q.EnqueueMany(t.Context(), []rebase.Item{{Task: task, Options: &rebase.EnqueueOptions{MaxAttempts: chosen, IdempotencyKey: string(rune('m' + chosen))}}, {Task: task}})
			require.NoError(t, err)
			want[done[0].ID], want[done[1].ID] = chosen, most
		}
	}
	_, err := w.RunOnce(t.Context())
	require.NoError(t, err)
	for id, most := range want {
		job := r.Job(id)
		require.Equal(t, rebase.StatusFailed, job.Status)
		require.Equal(t, []int{most, most}, []int{job.Attempts, job.MaxAttempts}, "task %s, key %q", job.Task, job.IdempotencyKey)
	}
}

func TestJobsOfAScheduleGetTheMaxAttemptsOfTheirTask(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	require.NoError(t, r.Q.SetSchedule(t.Context(), rebase.Schedule{ID: "s", Cron: harness.DistantCron(), Task: "x"}))
	require.NoError(t, r.Q.FireSchedule(t.Context(), "s"))
	w := r.Worker(nil)
	w.Register("x", func(context.Context, *rebase.Job) error { return harness.ErrBoom }, &rebase.TaskOptions{MaxAttempts: 1})
	n, err := w.RunOnce(t.Context())
	require.NoError(t, err)
	require.Equal(t, 1, n)
}

// The reaper may be a worker without this option: the row must contain the number.
func TestAJobWhoseWorkerDiesHasTheMaxAttemptsOfItsTask(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	id := r.Enqueue("x", nil)
	s := harness.NewStepper(t, r.Pool, &rebase.TaskOptions{MaxAttempts: 1}, "x")
	holds, err := s.Claim("x", 1, false, false)
	require.NoError(t, err)
	require.Equal(t, 1, holds[0].Job().MaxAttempts)
	r.Expire()
	require.NoError(t, harness.NewStepper(t, r.Pool, nil, "x").Reap())
	require.Equal(t, rebase.StatusFailed, r.Job(id).Status)
}

func TestMaxAttemptsThatCannotBeStoredPanic(t *testing.T) {
	t.Parallel()
	q := rebase.New(nil, nil)
	for _, wide := range []int64{-1, math.MaxInt32 + 1} {
		n := int(wide) // negative where an int has 32 bits
		require.Panics(t, func() { rebase.NewWorker(q, &rebase.WorkerOptions{MaxAttempts: n}) })
		require.Panics(t, func() { rebase.NewWorker(q, nil).Register("x", harness.Succeed, &rebase.TaskOptions{MaxAttempts: n}) })
	}
}
