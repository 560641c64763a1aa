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
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func TestOnlyAnOperatorWithoutRedactSeesTheOutputByRunAndStep(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := newSite(t, ann())
	id := s.WithOutput()
	page := s.get(jobPath(id))
	require.Regexp(t, `(?s)Output.*run 1\s*hush\s.*run 1, step “ask”.*run 2\s*hush\s.*run 2, step “ask”`, page.text())
	require.Contains(t, page.body, "&lt;script&gt;\n</pre>")
	require.Empty(t, page.refresh, "the job has ended")

	redacting := ann()
	redacting.Redact = func(*rebase.Job) {}
	for _, opts := range []*dashboard.Options{{}, redacting} {
		require.NotContains(t, siteOn(t, s.Rig, opts).get(jobPath(id)).body, "hush")
	}
}

func TestThePageOfARunningJobShowsItsNewestOutputAndReloadsItself(t *testing.T) {
	pgtest.InCheck(t)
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

// withPieces returns a job whose first run has stored the texts, after it has dropped some bytes.
func (s *site) withPieces(dropped int, texts ...string) int64 {
	id := s.Enqueue("build", nil)
	s.Exec(`update rebase.jobs set runs = 1 where id = $1`, id)
	position := dropped
	for n, text := range texts {
		s.Exec(`insert into rebase.output values ($1, $2::int, $3, now(), 1, $2, '', $4)`, id, n+1, position, text)
		position += len(text)
	}
	return id
}

func TestThePageMakesABuildLogReadable(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := newSite(t, ann())
	id := s.withPieces(0, "\x1b[32mok\x1b[", "0m\a\r", "\n", strings.Repeat("1%\r", 30_000), "100%")
	page := s.get(jobPath(id))
	require.Contains(t, page.body, ">ok\\x07\n100%\n</pre>")
	require.NotContains(t, page.text(), "leaves out", "only readable text counts")
}

func TestThePageShowsOnlyTheEndOfAHugeLine(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := newSite(t, ann())
	part := strings.Repeat("é", 15_000)
	page := s.get(jobPath(s.withPieces(0, part, part, part)))
	require.Contains(t, page.body, ">"+strings.Repeat("é", 32<<10)+"\n</pre>")
	require.Contains(t, page.text(), "leaves out the first 24,464 bytes")
}

func TestThePageNamesTheDroppedBytesAmongTheTextThatItLeavesOut(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := newSite(t, ann())
	rows := strings.Repeat("row\n", 8<<10)
	line := strings.Repeat("x", 32<<10)
	for _, texts := range [][]string{{rows, rows, rows}, {line, line, line[1:]}} {
		text := s.get(jobPath(s.withPieces(18_800_000, texts...))).text()
		require.Contains(t, text, "leaves out the first 32,768 bytes")
		require.Contains(t, text, "The queue has dropped another 18,800,000 bytes")
		require.Equal(t, 1, strings.Count(text, "18,800,000"))
	}
	require.Contains(t, s.get(jobPath(s.withPieces(7, "short"))).text(), "7 bytes dropped before this")
}
