package replace_test

// From when MaxWait counts for a job that has run, and has not ended.

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
)

var debounced = &rebase.EnqueueOptions{IdempotencyKey: "k", Debounce: 30 * time.Minute, MaxWait: 50 * time.Minute}

const day = 24 * time.Hour

func sleep(ctx context.Context, job *rebase.Job) error { return job.Sleep(ctx, "pause", day) }

// pass moves the times of the jobs and of the replacements into the past.
func pass(r *harness.Rig, d time.Duration) {
	r.Exec(`update rebase.replacements set created_at = created_at - $1::interval, run_at = run_at - $1::interval`, d)
	r.Exec(`update rebase.jobs
	set created_at = created_at - $1::interval, updated_at = updated_at - $1::interval, run_at = run_at - $1::interval,
		history = jsonb_set(history, '{-1,ended_at}', to_jsonb((history -> -1 ->> 'ended_at')::timestamptz - $1::interval))`, d)
}

// The first enqueue comes long after the last run, and causes the early run that the comment of MaxWait describes.
func TestASteadyStreamStartsAWaitingJobOnceInEachMaxWait(t *testing.T) {
	t.Parallel()
	for name, handler := range map[string]rebase.Handler{
		"Sleep": sleep,
		"Await": func(ctx context.Context, job *rebase.Job) error {
			_, _, err := rebase.Signal[int]("approved").Await(ctx, job, day)
			return err
		},
		"a backoff": func(context.Context, *rebase.Job) error { return rebase.RetryAfter(day, errors.New("later")) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := harness.NewRig(t)
			r.Offer("t", &rebase.EnqueueOptions{IdempotencyKey: "k"})
			require.Equal(t, 1, r.Once("t", nil, handler))
			pass(r, time.Hour)
			var runs []int
			for range 7 {
				r.Offer("t", debounced)
				runs = append(runs, r.Once("t", nil, handler))
				pass(r, 20*time.Minute)
			}
			require.Equal(t, []int{1, 0, 0, 1, 0, 0, 1}, runs)
		})
	}
}

func TestAJobIsDueIfMaxWaitHasPassedDuringTheRunBeforeItsWait(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	id := r.Offer("t", &rebase.EnqueueOptions{IdempotencyKey: "k"}).ID
	r.Handle("t", nil, func(ctx context.Context, job *rebase.Job) error {
		if job.Runs > 1 {
			return nil
		}
		r.Offer("t", debounced)
		pass(r, time.Hour)
		r.Offer("t", debounced)
		return sleep(ctx, job)
	})
	r.Ends(id, rebase.StatusSucceeded)
}
