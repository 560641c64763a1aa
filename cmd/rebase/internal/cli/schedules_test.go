package cli_test

import (
	"context"
	"strings"
	"testing"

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
