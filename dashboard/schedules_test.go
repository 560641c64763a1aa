package dashboard_test

import (
	"context"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func TestTheListMarksAScheduleThatNoWorkerDeclares(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := newSite(t, ann())
	declaring := func(id string) *rebase.Worker {
		w := rebase.NewWorker(s.Q, nil)
		w.Register("report", func(context.Context, *rebase.Job) error { return nil }, nil)
		w.Schedule(rebase.Schedule{ID: id, Task: "report", Cron: harness.DistantCron()})
		return w
	}
	_, err := declaring("removed").RunOnce(t.Context())
	require.NoError(t, err)
	s.Start(declaring("kept"))
	s.Until(func() bool {
		text := s.get("schedules").text()
		return strings.Contains(text, "removed no worker declares it") && strings.Contains(text, "kept next")
	}, "only the removed schedule is marked")
	require.Equal(t, 1, strings.Count(s.get("schedules").text(), "Delete…"))
	require.Contains(t, s.get("schedules?delete=removed").text(), "A worker that declares it later creates it again.")
}

func TestTheListShowsTheNewerOfTheLastSlotAndTheRunOnStart(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := newSite(t, ann())
	start := func() {
		w := rebase.NewWorker(s.Q, nil)
		w.Register("report", func(context.Context, *rebase.Job) error { return nil }, nil)
		w.Schedule(rebase.Schedule{ID: "report", Task: "report", Cron: harness.DistantCron(), RunOnStart: true})
		_, err := w.RunOnce(t.Context())
		require.NoError(t, err)
	}
	start()
	a := s.get("schedules")
	require.Equal(t, []string{jobPath(1)}, a.links("job?"))
	require.Regexp(t, `last [^a-z]+ succeeded`, a.text())

	s.Exec(`update rebase.schedules set last_slot = '2020-01-01 00:00Z'`)
	s.Exec(`insert into rebase.schedule_slots (schedule_id, slot) values ('report', '2020-01-01 00:00Z')`)
	require.Contains(t, s.get("schedules").text(), "outcome unknown", "an older job does not stand for a deleted one")
	slot := s.Enqueue("report", &rebase.EnqueueOptions{IdempotencyKey: "report@2020-01-01T00:00:00Z"})
	require.Equal(t, []string{jobPath(slot)}, s.get("schedules").links("job?"))
	require.NotContains(t, s.get("schedules").text(), "failed")
	s.Exec(`update rebase.jobs set attempts = 1 where id = $1`, slot)
	require.Contains(t, s.get("schedules").text(), "failed, will run again")
	start()
	require.Equal(t, []string{jobPath(slot + 1)}, s.get("schedules").links("job?"))

	require.NoError(t, s.Q.SetSchedule(t.Context(), rebase.Schedule{ID: "new", Task: "report", Cron: harness.DistantCron()}))
	require.Contains(t, s.get("schedules").text(), "no slot yet")
}

func TestThePageOfAScheduleListsTheJobsThatAnOperatorHasFired(t *testing.T) {
	t.Parallel()
	s := newSite(t, ann())
	for _, id := range []string{"mine", "other"} {
		require.NoError(t, s.Q.SetSchedule(t.Context(), rebase.Schedule{ID: id, Task: "report", Cron: harness.DistantCron(), Payload: id}))
		require.NoError(t, s.Q.FireSchedule(t.Context(), id))
	}
	s.Ended(1, rebase.StatusFailed)
	page := s.send(s.form(s.get("schedule?schedule=mine"), "Fire now", nil))
	require.Equal(t, []string{jobPath(3), jobPath(3), jobPath(1)}, page.jobs(), "the link of the message, and the runs")
	require.Equal(t, "mine: 1 of its last 2 runs failed, with 1 not ended yet", page.heading())
}
