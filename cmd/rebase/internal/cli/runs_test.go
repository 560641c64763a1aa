package cli_test

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
)

func TestSchedulesShowsAnIntervalWithoutRounding(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	require.NoError(t, d.q.SetSchedule(t.Context(), rebase.Schedule{ID: "s", Every: time.Hour + 15*time.Second, Task: "t"}))
	require.Contains(t, d.ok("schedules"), " every 1h15s ")
	require.Contains(t, d.ok("schedules", "--json"), `"cron":"","every":3615,`)
}

func TestRunsListsOnlyTheJobsOfTheSchedule(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	harness.AvoidClockBoundary()
	for _, id := range []string{"s", "s@eu", "never"} {
		require.NoError(t, d.q.SetSchedule(t.Context(), rebase.Schedule{ID: id, Every: 24 * time.Hour, CatchUp: rebase.CatchUpAll(10), Task: "t"}))
	}
	d.exec(`update rebase.schedules set next_slot = next_slot - interval '72 hours', next_run_at = next_run_at - interval '72 hours' where id <> 'never'`)
	d.enqueue("t", &rebase.EnqueueOptions{IdempotencyKey: "s@home"})
	w := rebase.NewWorker(d.q, nil)
	w.Register("t", die, nil)
	d.work(w)
	d.until("the slots have fired", func() bool { return d.count("dead") >= 7 })
	runs := decode[row](t, d.ok("schedules", "runs", "s", "--limit", "3", "--json"))
	require.Len(t, runs, 3)
	for _, r := range runs {
		require.True(t, strings.HasPrefix(*r.IdempotencyKey, "s@20"), *r.IdempotencyKey)
	}
	require.True(t, runs[0].Slot.After(*runs[2].Slot))
	require.Regexp(t, `(?m)^20\S+ 00:00:00Z +\d+  failed .* closed pipe$`, d.ok("schedules", "runs", "s"))
	require.Equal(t, result{err: "no runs\n"}, d.run("schedules", "runs", "never"))
	require.Contains(t, d.fails(3, "schedules", "runs", "x"), `there is no schedule "x"`)
}

func TestFireRunsAMissedSlotOnce(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	require.NoError(t, d.q.SetSchedule(t.Context(), rebase.Schedule{ID: "s", Cron: "0 6 * * *", Zone: "Europe/Berlin", Task: "t"}))
	require.Contains(t, d.fails(2, "schedules", "fire", "s", "--slot", "2020-03-02"), "2020-03-02T06:00:00+01:00")
	require.Contains(t, d.fails(2, "schedules", "fire", "s", "--slot", ""), "needs a value")
	d.fails(3, "schedules", "fire", "other", "--slot", "2020-03-02")
	require.Equal(t, "fired the slot 2020-03-02T06:00:00+01:00 of schedule s\n", d.ok("schedules", "fire", "s", "--slot", "2020-03-02 06:00+01"))
	require.Contains(t, d.ok("schedules", "fire", "s", "--slot", "2020-03-02T05:00:00Z"), "has already fired")
	require.JSONEq(t, `{"id": "s", "done": false}`, d.ok("schedules", "fire", "s", "--slot", "2020-03-02T05:00:00Z", "--json"))
	require.Equal(t, 1, d.count("true"))

	d.ok("schedules", "fire", "s")
	require.Len(t, decode[row](t, d.ok("schedules", "runs", "s", "--json")), 2, "the slot, and the extra run")
	require.JSONEq(t, `{"id": "s", "done": true}`, d.ok("schedules", "fire", "s", "--slot", "2020-03-03T05:00:00Z", "--json"))
}
