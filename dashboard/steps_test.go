package dashboard_test

// Tries in the timeline of a job, and the timeout of a job with PerStep.

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/dashboard"
	"github.com/rebasejobs/rebase/internal/test/harness"
)

func TestTheTimelineShowsTriesAndOnlyOperatorsSeeTheirErrors(t *testing.T) {
	t.Parallel()
	for sees, opts := range map[bool]*dashboard.Options{true: ann(), false: {}} {
		s := newSite(t, opts)
		id := s.Enqueue("transfer", nil)
		s.Once("transfer", nil, func(ctx context.Context, job *rebase.Job) error {
			refuse := func(context.Context) (any, error) { return nil, errors.New("hush") }
			_, _, last := rebase.Try(ctx, job, "deposit", refuse, &rebase.TryOptions{MaxAttempts: 1})
			_, _, again := rebase.Try(ctx, job, "refund", refuse, &rebase.TryOptions{Backoff: harness.At(time.Hour)})
			return errors.Join(last, again)
		})
		page := s.get(jobPath(id))
		require.Regexp(t, `(?s)for try 2 of step .refund.*deposit failed for good in try 1.*refund failed in try 1; the next try is due.*a try of step .deposit. failed`, page.text())
		if sees {
			require.Contains(t, page.text(), "deposit failed for good in try 1 hush")
		} else {
			require.NotContains(t, page.body, "hush")
		}
	}
}

func TestWithPerStepTheTimeoutBeginsAtTheLatestStep(t *testing.T) {
	t.Parallel()
	s := newSite(t, ann())
	id := s.Enqueue("agent", nil)
	w := s.Worker(nil)
	w.Register("agent", harness.UntilDone, &rebase.TaskOptions{PerStep: true, Timeout: 150 * time.Minute})
	s.Start(w)
	t.Cleanup(func() { s.Exec(`select rebase.cancel(id) from rebase.jobs`) })
	s.Until(func() bool {
		return s.Count(`started_at is not null and locked_by in (select id from rebase.workers)`) == 1
	}, "the job runs")
	s.Exec(`update rebase.jobs set started_at = now() - interval '1 day'`)
	s.Exec(`select rebase.store_step(id, fence, 'think', '1') from rebase.jobs`)
	require.Regexp(t, `Times out\s*in 2 h`, s.get(jobPath(id)).text())
}
