package cli_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
)

func TestTheListMarksAScheduleThatNoWorkerDeclares(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	declaring := func(id string) *rebase.Worker {
		w := rebase.NewWorker(d.q, nil)
		w.Register("report", func(context.Context, *rebase.Job) error { return nil }, nil)
		w.Schedule(rebase.Schedule{ID: id, Task: "report", Cron: harness.DistantCron()})
		return w
	}
	_, err := declaring("removed").RunOnce(t.Context())
	require.NoError(t, err)
	d.work(declaring("kept"))
	var list string
	d.until("both schedules are listed, and one is marked", func() bool {
		list = d.ok("schedules")
		return strings.Contains(list, "kept") && strings.Contains(list, "no worker declares it")
	})
	require.Regexp(t, `(?m)^removed .*no worker declares it$`, list)
	require.NotRegexp(t, `kept .*no worker declares it`, list)
	require.Regexp(t, `"id":"removed".*"orphaned":true`, d.ok("schedules", "--json"))
}

func TestTheListShowsAFailedLastRun(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	harness.AvoidClockBoundary()
	w := rebase.NewWorker(d.q, &rebase.WorkerOptions{Backoff: harness.At(time.Hour)})
	for task, h := range map[string]rebase.Handler{
		"dies": die, "fails": func(context.Context, *rebase.Job) error { return harness.ErrBoom }, "works": harness.Succeed,
	} {
		require.NoError(t, d.q.SetSchedule(t.Context(), rebase.Schedule{ID: task, Task: task, Every: 24 * time.Hour}))
		w.Register(task, h, nil)
	}
	d.exec(`update rebase.schedules set next_slot = next_slot - interval '24 hours', next_run_at = next_run_at - interval '24 hours'`)
	_, err := w.RunOnce(t.Context())
	require.NoError(t, err)
	require.Regexp(t, `(?m)^dies .*last run failed: job \d+\nfails .*last run failed: job \d+ will run again\nworks .*run time$`, d.ok("schedules"))
	require.Equal(t, 2, strings.Count(d.ok("schedules", "--json"), `"last_run_failed":true`))

	// A service that sets schedules may read no errors of jobs.
	d.env = map[string]string{"DATABASE_URL": d.urlAs(harness.Role(t, d.pool, "producer", "scheduler"))}
	r := d.run("schedules")
	require.Zero(t, r.code, r.err)
	require.Regexp(t, `(?m)^dies .*\nfails .*\nworks `, r.out)
	require.Contains(t, r.err, "note: the list does not show which last runs have failed")
}
