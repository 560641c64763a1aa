package symptom_test

// The symptoms of jobs that wait, and of schedules.

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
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

func TestASequenceIsStalledWhileItsFirstJobKeepsFailing(t *testing.T) {
	pgtest.InCheck(t)
	r := newRig(t)
	r.run(3, &rebase.EnqueueOptions{Sequence: "s"}, fails)
	r.Later("40 min")
	r.work(fails)
	s := r.symptoms()
	r.lasts(40, s.Behind)
	require.True(t, s.Stalled)
}

func TestJobsAfterAJobThatAwaitsASignalAreLateButNotBehind(t *testing.T) {
	pgtest.InCheck(t)
	r := newRig(t)
	ids := r.run(15, &rebase.EnqueueOptions{Sequence: "s"}, awaits)
	r.Later("40 min")
	s := r.symptoms()
	r.lasts(40, s.Late)
	require.Zero(t, s.Behind)
	require.Equal(t, ids[0], s.StuckJob, "more than ten jobs wait for it")
}

func TestADeadLetterBlocksTheJobsThatWaitForIt(t *testing.T) {
	pgtest.InCheck(t)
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

func TestAFailingJobIsAMissedSlotOnlyIfItFailsRepeatedlyAndNoSlotFollowsSoon(t *testing.T) {
	pgtest.InCheck(t)
	r := newRig(t)
	require.NoError(t, r.Q.SetSchedule(t.Context(), rebase.Schedule{ID: "bill", Task: task, Every: 24 * time.Hour}))
	r.Exec(`update rebase.schedules set next_slot = next_slot - interval '24 hours', next_run_at = next_run_at - interval '24 hours'`)
	r.work(fails)
	r.Later("2 hours")
	require.Empty(t, r.symptoms().MissedSchedule, "it has failed only once")

	r.work(fails)
	for change, missed := range map[string]bool{
		`false, j.slot, j.slot + '61 min'`:                    true,
		`false, j.slot, j.slot + '1 hour'`:                    false,
		`true, j.slot, j.slot + '61 min'`:                     false,
		`false, j.slot + '1 hour', j.slot + interval '1 day'`: false,
	} {
		r.Exec(`update rebase.schedules set (paused, last_slot, next_slot) = (` + change + `) from rebase.jobs j`)
		require.Equal(t, missed, r.symptoms().MissedJobRetries, change)
	}
}
