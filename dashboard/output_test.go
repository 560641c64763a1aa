package dashboard_test

// The output on the page of a job.

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/dashboard"
	"github.com/rebasejobs/rebase/internal/test/harness"
)

func TestOnlyAnOperatorWithoutRedactSeesTheOutputByRunAndStep(t *testing.T) {
	t.Parallel()
	s := newSite(t, ann())
	id := s.WithOutput()
	page := s.get(jobPath(id))
	require.Regexp(t, `(?s)Output.*run 1\s*hush\s.*run 1, step “ask”.*run 2\s*hush\s.*run 2, step “ask”`, page.text())
	require.Contains(t, page.body, `&lt;script&gt;\x1b[2J`)
	require.Empty(t, page.refresh, "the job has ended")

	redacting := ann()
	redacting.Redact = func(*rebase.Job) {}
	for _, opts := range []*dashboard.Options{{}, redacting} {
		require.NotContains(t, siteOn(t, s.Rig, opts).get(jobPath(id)).body, "hush")
	}
}

func TestThePageOfARunningJobShowsItsNewestOutputAndReloadsItself(t *testing.T) {
	t.Parallel()
	s := newSite(t, ann())
	id := s.Enqueue("import", nil)
	s.Handle("import", nil, func(ctx context.Context, job *rebase.Job) error {
		fmt.Fprint(job.Output(ctx), "oldest", strings.Repeat("row\n", 50_000), "newest")
		return harness.UntilDone(ctx, job)
	})
	t.Cleanup(func() { s.Exec(`select rebase.cancel(id) from rebase.jobs`) })
	s.Until(func() bool { return strings.Contains(s.get(jobPath(id)).body, "newest") }, "the page shows the text")
	page := s.get(jobPath(id))
	require.NotContains(t, page.body, "oldest")
	require.Contains(t, page.text(), "The page leaves out the first")
	require.Equal(t, "5", page.refresh)
	require.Contains(t, page.body, "every=0")
	require.Empty(t, s.get(jobPath(id)+"&every=0").refresh)
}
