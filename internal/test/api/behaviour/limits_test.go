package behaviour_test

// Rates, and limits that operators set at run time. They hold over all workers.

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
)

// claimedFaster returns how many jobs began earlier than the rate allows: the n-th job after any other one must begin at least
// (n - burst) / rate later.
func claimedFaster(r *harness.Rig, task string, rate float64, burst int) int {
	return harness.Ask[int](r, `
		with c as (select updated_at as at, row_number() over (order by updated_at) as n from begun where task = $1)
		select count(*) from c a join c b on b.n > a.n
		where extract(epoch from b.at - a.at) < (b.n - a.n + 1 - $3::int) / $2::float8 - 0.002`, task, rate, burst)
}

// record keeps the time of each claim in the table begun.
func record(r *harness.Rig) {
	r.Exec(`create table public.begun (id bigint, task text, lane text, updated_at timestamptz)`)
	r.Exec(`create function public.begun() returns trigger language plpgsql as $$ begin
		insert into public.begun values (new.id, new.task, new.lane, new.updated_at);
		return null;
	end $$`)
	r.Exec(`create trigger begun after update on rebase.jobs for each row when (old.status = 'pending' and new.status = 'running') execute function public.begun()`)
}

func TestARateHoldsOverAllWorkers(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	record(r)
	var done atomic.Int32
	for range 3 {
		w := r.Worker(&rebase.WorkerOptions{Concurrency: 20, PollInterval: time.Hour}) // the next token wakes it
		w.Register("slow", func(context.Context, *rebase.Job) error { done.Add(1); return nil }, &rebase.TaskOptions{Rate: rebase.Rate{Jobs: 40, Burst: 5}})
		w.Register("free", harness.Succeed, nil)
		r.Start(w)
	}
	r.EnqueueMany("slow", 50, nil)
	r.EnqueueMany("free", 500, nil)
	r.Until(func() bool { return r.Count(`task = 'free' and status = 'succeeded'`) == 500 }, "tasks without a rate do not wait")
	r.Until(func() bool { return done.Load() == 50 }, "all run")
	require.Zero(t, claimedFaster(r, "slow", 40, 5))
	stats, err := r.Q.Stats(t.Context())
	require.NoError(t, err)
	slow := stats.Tasks[slices.IndexFunc(stats.Tasks, func(t rebase.TaskStats) bool { return t.Task == "slow" })]
	require.InDelta(t, 40, float64(slow.Rate.Jobs)/slow.Rate.Per.Seconds(), 0.01)
}

// After a service has refused a call, no job of the lane begins too early, in no process. Other lanes continue, and no attempt is used.
func TestRateLimitedStopsTheLaneAndNoOther(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	record(r)
	var refused atomic.Bool
	for range 2 {
		r.Handle("call", &rebase.WorkerOptions{Concurrency: 1}, func(_ context.Context, job *rebase.Job) error {
			if job.Lane == "a" && refused.CompareAndSwap(false, true) {
				return rebase.RateLimited(2*time.Second, errors.New("status 429"))
			}
			return nil
		})
	}
	r.EnqueueMany("call", 1, &rebase.EnqueueOptions{Lane: "a", MaxAttempts: 1})
	r.Until(func() bool { return r.Count(`last_error = 'status 429'`) == 1 }, "the call was refused")
	r.EnqueueMany("call", 10, &rebase.EnqueueOptions{Lane: "a", MaxAttempts: 1})
	r.EnqueueMany("call", 10, &rebase.EnqueueOptions{Lane: "b", MaxAttempts: 1})
	x, err := r.Q.Explain(t.Context(), harness.Ask[int64](r, `select max(id) from rebase.jobs where lane = 'a'`))
	require.NoError(t, err)
	over := harness.Ask[bool](r, `select held_until <= clock_timestamp() from rebase.limits where lane = 'a'`) // on a busy machine
	require.True(t, over || x.Reason == rebase.ReasonRateLimited, x.String())
	r.Until(func() bool { return r.Count(`lane = 'b' and status = 'succeeded'`) == 10 }, "the other lane continues")
	r.Until(func() bool { return r.Count(`status = 'succeeded'`) == 21 }, "all run")
	require.Zero(t, harness.Ask[int](r, `select count(*) from begun b where b.lane = 'a' and b.updated_at > (select min(updated_at) from begun where lane = 'a')
		and b.updated_at < (select held_until from rebase.limits where lane = 'a')`))
}

// A job without a lane stops its whole task.
func TestRateLimitedWithoutALaneStopsTheTask(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	var runs atomic.Int32
	r.Handle("call", &rebase.WorkerOptions{Concurrency: 1}, func(context.Context, *rebase.Job) error {
		if runs.Add(1) == 1 {
			return rebase.RateLimited(400*time.Millisecond, nil)
		}
		return nil
	})
	r.EnqueueMany("call", 5, nil)
	r.Until(func() bool { return r.Count(`status = 'succeeded'`) == 5 }, "all run")
	require.Zero(t, r.Count(`finished_at < (select held_until from rebase.limits)`))
}

// Slots set at run time are totals over all workers, for a task and for a lane.
func TestSlotsSetAtRunTimeHoldOverAllWorkers(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	require.NoError(t, r.Q.SetLimits(t.Context(), rebase.Limits{Task: "t", Slots: 3, Reason: "ada: the partner is slow"}))
	require.NoError(t, r.Q.SetLimits(t.Context(), rebase.Limits{Task: "t", Lane: "a", Slots: 1}))
	require.NoError(t, r.Q.PauseLane(t.Context(), "t", "stopped"))
	for range 2 {
		r.Handle("t", &rebase.WorkerOptions{Concurrency: 5, ShutdownTimeout: 300 * time.Millisecond}, harness.UntilDone)
	}
	for _, lane := range []string{"a", "b", "stopped"} {
		r.EnqueueMany("t", 5, &rebase.EnqueueOptions{Lane: lane})
	}
	running := func(lane string) int { return r.Count(`status = 'running' and lane = $1`, lane) }
	r.Until(func() bool { return running("a") == 1 && running("b") == 2 }, "three run")
	stats, err := r.Q.Stats(t.Context())
	require.NoError(t, err)
	require.Equal(t, []rebase.Limits{
		{Task: "t", Slots: 3, Reason: "ada: the partner is slow"}, {Task: "t", Lane: "a", Slots: 1}, {Task: "t", Lane: "stopped", Reason: "paused by the application"},
	}, stats.Tasks[0].Limits)
	require.Equal(t, []string{"stopped"}, stats.Tasks[0].PausedLanes)
	x, err := r.Q.Explain(t.Context(), harness.Ask[int64](r, `select max(id) from rebase.jobs where lane = 'stopped'`))
	require.NoError(t, err)
	require.Contains(t, x.String(), "paused by the application")
	require.NoError(t, r.Q.SetLimits(t.Context(), rebase.Limits{Task: "t"}))
	require.NoError(t, r.Q.ResumeLane(t.Context(), "t", "stopped"))
	r.Until(func() bool { return running("a") == 1 && r.Count(`status = 'running'`) == 10 }, "all slots are taken, and the lane keeps its limit")
	require.NoError(t, r.Q.SetLimits(t.Context(), rebase.Limits{Task: "t", Lane: "a"}))
	require.Empty(t, r.Stats().Tasks[0].Limits)
	require.Zero(t, harness.Ask[int](r, `select count(*) from rebase.limits where lane <> ''`))
}

func TestLimitsThatCannotWorkAreRefused(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	for field, l := range map[string]rebase.Limits{
		"task": {}, "lane": {Task: "t", Lane: "\x00"}, "slots": {Task: "t", Slots: -1}, "rate": {Task: "t", Lane: "a", Rate: rebase.Rate{Jobs: -1}},
		"reason": {Task: "t", Reason: "\x00"},
	} {
		err := r.Q.SetLimits(t.Context(), l)
		refused, ok := errors.AsType[*rebase.PayloadError](err)
		require.True(t, ok, "%s: %v", field, err)
		require.Equal(t, field, refused.Field)
	}
	for _, rate := range []rebase.Rate{{Jobs: -1}, {Per: time.Second}, {Jobs: 1, Per: -1}, {Jobs: 1, Burst: -1}, {Jobs: 1, Burst: 1_000_001}} {
		require.Panics(t, func() { r.Worker(nil).Register("t", harness.Succeed, &rebase.TaskOptions{Rate: rate}) })
	}
}
