package dashboard_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func TestARunningJobShowsWhenItTimesOut(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := newSite(t, ann())
	w := s.Worker(&rebase.WorkerOptions{Timeout: 330 * time.Minute})
	ids := map[string]int64{}
	for task, timeout := range map[string]time.Duration{"usual": 0, "short": 150 * time.Minute, "endless": -1} {
		w.Register(task, harness.UntilDone, &rebase.TaskOptions{Timeout: timeout})
		ids[task] = s.Enqueue(task, nil)
	}
	s.Start(w)
	t.Cleanup(func() { s.Exec(`select rebase.cancel(id) from rebase.jobs`) })
	s.Until(func() bool {
		return s.Count(`started_at is not null and locked_by in (select id from rebase.workers)`) == 3
	}, "the jobs run")
	page := func(task string) string { return s.get(fmt.Sprint("job?id=", ids[task])).text() }
	require.Regexp(t, `Times out\s*in 5 h`, page("usual"))
	require.Regexp(t, `Times out\s*in 2 h`, page("short"))
	require.NotContains(t, page("endless"), "Times out")
	require.Contains(t, s.get("jobs?status=running").text(), "times out in 2 h")
}
