package symptom_test

// The symptoms of jobs that wait, and of schedules.

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
)

func TestABacklogFromWhichNoJobStartsIsStalled(t *testing.T) {
	r := newRig(t)
	ids := r.EnqueueMany(task, 5, nil)
	require.False(t, r.symptoms().Stalled, "the jobs are new")

	r.Later("40 min")
	s := r.symptoms()
	r.lasts(40, s.Late)
	r.lasts(40, s.Behind)
	require.True(t, s.Stalled)
	require.Contains(t, ids, s.LateJob)

	require.NoError(t, r.Q.PauseTask(t.Context(), task))
	require.Zero(t, r.symptoms().Late, "a pause does not count")
}

func TestABacklogWithoutArrivalsDrainsAtTheSpeedOfItsRuns(t *testing.T) {
	r := newRig(t)
	r.EnqueueMany(task, 200, nil)
	r.Later("40 min")
	r.Ran(task, 20, 35*time.Minute)
	s := r.symptoms()
	r.lasts(11, s.Drain)
	require.False(t, s.Stalled)
	require.False(t, s.Growing)
}

func TestABacklogGrowsIfJobsArriveFasterThanTheyStart(t *testing.T) {
	for name, opts := range map[string]*rebase.EnqueueOptions{"ready": nil, "in a sequence": {Sequence: "s"}} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t)
			r.Arrive(task, 480, "70 min", opts)
			r.MoveSequences()
			r.Ran(task, 3, 65*time.Minute)
			s := r.symptoms()
			r.lasts(70, s.Behind)
			require.True(t, s.Growing)
			require.Zero(t, s.Drain)
		})
	}
}

func TestASequenceIsStalledWhileItsFirstJobKeepsFailing(t *testing.T) {
	r := newRig(t)
	r.run(3, &rebase.EnqueueOptions{Sequence: "s"}, fails)
	r.Later("40 min")
	r.work(fails)
	s := r.symptoms()
	r.lasts(40, s.Behind)
	require.True(t, s.Stalled)
}

func TestJobsAfterAJobThatAwaitsASignalAreLateButNotBehind(t *testing.T) {
	r := newRig(t)
	ids := r.run(15, &rebase.EnqueueOptions{Sequence: "s"}, awaits)
	r.Later("40 min")
	s := r.symptoms()
	r.lasts(40, s.Late)
	require.Zero(t, s.Behind)
	require.Equal(t, ids[0], s.StuckJob, "more than ten jobs wait for it")
}

func TestADeadLetterBlocksTheJobsThatWaitForIt(t *testing.T) {
	r := newRig(t)
	first := r.Enqueue(task, nil)
	next := r.Enqueue(task, &rebase.EnqueueOptions{After: []int64{first}})
	r.work(dies)
	s := r.symptoms()
	require.Equal(t, first, s.AwaitedDeadLetter)
	require.True(t, s.Blocked)

	require.NoError(t, r.Q.Cancel(t.Context(), next, ""))
	require.Zero(t, r.symptoms().AwaitedDeadLetter)
}

func TestAScheduleThatNoWorkerFiresIsMissed(t *testing.T) {
	r := newRig(t)
	require.NoError(t, r.Q.SetSchedule(t.Context(), rebase.Schedule{ID: "digest", Task: task, Every: time.Hour}))
	r.Exec(`update rebase.schedules set next_run_at = now() - interval '20 min'`)
	s := r.symptoms()
	r.lasts(20, s.Missed)
	require.Equal(t, "digest", s.MissedSchedule)
	require.Zero(t, s.MissedJob)
}

// The flood came five minutes ago. Since then, 100 jobs have run in each minute, and before it, only one.
func TestTheQuietTimeBeforeAFloodDoesNotLengthenItsDrain(t *testing.T) {
	r := newRig(t)
	r.Exec(`insert into rebase.jobs (task, created_at, run_at) select $1, t, t from generate_series(1, 3000), (select now() - interval '5 min') x (t)`, task)
	r.Exec(`insert into rebase.activity
		select 60, $1, i, now() - i * interval '1 min', n, n, 0, 0, n * waited, 60, waited, 1
		from generate_series(1, 10) i, lateral (select case when i <= 5 then 100 else 1 end, greatest(330 - 60 * i, 0)) x (n, waited)`, task)
	r.lasts(30, r.symptoms().Drain)
}

// flood adds n jobs that have waited for the interval. The lane is an expression, in which i is the job's number.
func (r rig) flood(n int, lane, interval string) {
	r.Exec(`insert into rebase.jobs (task, lane, created_at, run_at)
		select $1, `+lane+`, now() - $3::interval, now() - $3::interval from generate_series(1, $2::int) i`, task, n, interval)
}

func TestTheSpeedOfABacklogOmitsOnlyMinutesInWhichWorkersMayHaveBeenIdle(t *testing.T) {
	for name, c := range map[string]struct {
		waited  string
		runs    []int // in each minute, the newest first
		minutes float64
	}{
		"the workers started in the first minute": {"40 min", []int{100, 100, 1}, 30},
		"too few minutes would remain":            {"40 min", []int{100, 1}, 60},
		"slow minutes within the backlog count":   {"40 min", []int{100, 100, 1, 1, 1}, 60},
		"a gap within the backlog counts":         {"40 min", []int{100, 100, 0, 0, 0, 100}, 75},
		"a gap before the backlog does not":       {"3 min", []int{100, 100, 100, 0, 0, 0, 0, 1}, 30},
		"the backlog began a moment ago":          {"70 s", []int{100, 100, 1, 1}, 30},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t)
			r.flood(3000, `''`, c.waited)
			r.Exec(`insert into rebase.activity
				select 60, $1, i, now() - i * interval '1 min', n, n, 0, 0, n * waited, 60, waited, 1
				from unnest($2::int[]) with ordinality x (n, i), extract(epoch from $3::interval) waited where n > 0`, task, c.runs, c.waited)
			require.InEpsilon(t, c.minutes, r.symptoms().Drain.Minutes(), 0.3)
		})
	}
}

// In each case, 100 jobs run in a minute.
func TestTheDrainCoversTheLateJobsOfAllLanesAndNoOthers(t *testing.T) {
	for name, c := range map[string]struct {
		fill    func(rig)
		minutes float64
	}{
		"more lanes and jobs than the samples": {func(r rig) { r.flood(12_000, `'l' || i % 40`, "40 min") }, 120},
		"a new lane": {func(r rig) {
			r.flood(1000, `'a'`, "40 min")
			r.flood(3000, `'b'`, "0")
		}, 10},
		"a paused lane": {func(r rig) {
			r.flood(1000, `'a'`, "40 min")
			r.flood(5000, `'b'`, "40 min")
			require.NoError(r.T, r.Q.PauseLane(r.T.Context(), task, "b"))
		}, 10},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t)
			c.fill(r)
			r.Ran(task, 100, 35*time.Minute)
			require.InEpsilon(t, c.minutes, r.symptoms().Drain.Minutes(), 0.12)
		})
	}
}
