package claimer_test

// Lanes in which no job can be claimed now, because their jobs are delayed, wait for a retry or
// run elsewhere, are checked and skipped, however many they are.

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// barren creates the given number of lanes of a task, each with one job that is due in an hour,
// and returns the name of the last lane.
func barren(r *harness.Rig, task string, lanes int) (last string) {
	r.T.Helper()
	r.Exec(`insert into rebase.jobs (task, lane, payload, run_at)
		select $1, 'lane ' || lpad(n::text, 6, '0'), 'null', now() + interval '1 hour' from generate_series(1, $2::int) n`, task, lanes)
	return fmt.Sprintf("lane %06d", lanes)
}

// besideBarren runs a test alongside as many such lanes as a claim with little room visits, as many
// as an idle poll visits, and one fewer, one more, or many more.
func besideBarren(t *testing.T, f func(r *harness.Rig, n int, last string)) {
	for _, n := range []int{1, 20, 99, 100, 101, 1000, 10_000, 10_001, 25_000} {
		t.Run(fmt.Sprint(n), func(t *testing.T) {
			t.Parallel()
			r := harness.NewRig(t)
			f(r, n, barren(r, "x", n))
		})
	}
}

// A worker falls asleep alongside them, and is woken for a job in the last of them.
func TestAWorkerSleepsBesideLanesOfWhichNothingIsDue(t *testing.T) {
	t.Parallel()
	pgtest.InCheck(t)
	besideBarren(t, func(r *harness.Rig, _ int, last string) {
		s := r.Drowsy(nil, "x", "y")
		r.Until(s.Asleep, "the worker rests")
		q := r.Elsewhere(rebase.Gated)
		for _, opts := range []*rebase.EnqueueOptions{{Lane: last}, {Lane: "lane"}, {}} {
			done, err := q.Enqueue(r.T.Context(), "x", nil, opts)
			require.NoError(r.T, err)
			require.Equal(r.T, done.ID, harness.Await(r.T, s.Began))
		}
		r.Until(s.Asleep, "the worker rests again")
	})
}

// RunOnce runs what is due in the last of them, and ends.
func TestRunOnceEndsBesideLanesOfWhichNothingIsDue(t *testing.T) {
	t.Parallel()
	pgtest.InCheck(t)
	besideBarren(t, func(r *harness.Rig, n int, last string) {
		id := r.Enqueue("x", &rebase.EnqueueOptions{Lane: last})
		again := r.Enqueue("x", &rebase.EnqueueOptions{Lane: "lane", MaxAttempts: 2}) // the retry is due in a lane that was already polled
		ran := r.Once("x", nil, func(_ context.Context, job *rebase.Job) error {
			if job.ID == again {
				return harness.ErrBoom
			}
			return nil
		})
		require.Equal(r.T, 3, ran)
		require.Equal(r.T, rebase.StatusSucceeded, r.Job(id).Status)
		require.Equal(r.T, rebase.StatusFailed, r.Job(again).Status)
		require.Equal(r.T, n, r.Count("status = 'pending'"))
	})
}

// With a slot for one job only, tasks with many such lanes don't hide what is due in another.
func TestTasksWithLanesOfWhichNothingIsDueHideNoOther(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	for _, task := range []string{"a", "b", "c"} {
		barren(r, task, 12_000)
	}
	s := r.Drowsy(&rebase.WorkerOptions{Concurrency: 1}, "a", "b", "c", "d")
	r.Until(s.Asleep, "the worker rests")
	q := r.Elsewhere(rebase.Gated)
	for _, task := range []string{"d", "a", "b", "c"} {
		done, err := q.Enqueue(t.Context(), task, nil, &rebase.EnqueueOptions{Lane: "lane 999999"})
		require.NoError(t, err)
		require.Equal(t, done.ID, harness.Await(t, s.Began), task)
	}
}

// Frequent wakes do not hide the last lanes, even if no poll of all lanes ends between two
// wakes.
func TestFrequentWakesDoNotHideTheLastLanes(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	last := barren(r, "x", 25_000)
	s := r.Drowsy(nil, "x")
	r.Until(s.Asleep, "the worker rests")
	waking := make(chan struct{})
	go func() {
		defer close(waking)
		tick := time.NewTicker(2 * time.Millisecond)
		defer tick.Stop()
		for ; ; <-tick.C {
			select {
			case id := <-s.Began:
				s.Began <- id
				return
			case <-t.Context().Done():
				return
			default:
				r.Q.Wake()
			}
		}
	}()
	r.Exec(`insert into rebase.jobs (task, lane, payload) values ('x', $1, 'null')`, last) // this insert notifies no worker
	harness.Await(t, waking)
}

// A reaped job is claimed alongside them.
func TestAReapedJobIsClaimedBesideLanesOfWhichNothingIsDue(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	barren(r, "x", 25)
	s := r.Drowsy(nil, "x", "y")
	r.Until(s.Asleep, "the worker rests")
	id := r.Enqueue("y", &rebase.EnqueueOptions{Delay: time.Hour})
	r.Exec("update rebase.jobs set crashes = 1, run_at = now() where id = $1", id) // as the reaper leaves it
	r.Q.Wake()
	require.Equal(t, id, harness.Await(t, s.Began))
}

// A reaped job doesn't wait for the end of a backlog of which nothing is claimed ahead.
func TestAReapedJobDoesNotWaitForTheEndOfABacklog(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	ids := r.EnqueueMany("x", 1000, nil)
	reaped := ids[len(ids)-1]
	first, done := make(chan int, 1), make(chan struct{})
	w := r.Worker(&rebase.WorkerOptions{Concurrency: 2})
	begun := make(chan struct{}, len(ids))
	w.Register("x", func(ctx context.Context, job *rebase.Job) error {
		begun <- struct{}{}
		if job.ID == reaped {
			first <- len(begun)
			close(done)
			return nil
		}
		select {
		case <-done:
		case <-ctx.Done():
		case <-time.After(20 * time.Millisecond): // the backlog takes ten seconds
		}
		return nil
	}, &rebase.TaskOptions{LaneConcurrency: 1000}) // so nothing is claimed ahead
	r.Start(w)
	r.Until(func() bool { return len(begun) > 10 }, "it works on the backlog") // the first poll includes reaped jobs anyway
	r.Exec("update rebase.jobs set crashes = 1 where id = $1", reaped)
	require.Less(t, harness.Await(t, first), len(ids)/2, "the number of jobs that had begun before it")
}

// A job that is due in hundreds of years doesn't hide the one that is due next.
func TestAJobInTheFarFutureHidesNoOther(t *testing.T) {
	t.Parallel()
	for name, lane := range map[string]string{"with a lane": "lane", "without": ""} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := harness.NewRig(t)
			q := r.Elsewhere(rebase.Gated)
			_, err := q.Enqueue(t.Context(), "far", nil, &rebase.EnqueueOptions{Lane: lane, RunAt: time.Date(2400, 1, 1, 0, 0, 0, 0, time.UTC)})
			require.NoError(t, err)
			s := r.Drowsy(&rebase.WorkerOptions{PollInterval: harness.NoPolls}, "near", "far")
			r.Until(s.Asleep, "the worker rests")
			done, err := q.Enqueue(t.Context(), "near", nil, &rebase.EnqueueOptions{Lane: lane, Delay: time.Second})
			require.NoError(t, err)
			s.Starts(done.ID)
		})
	}
}
