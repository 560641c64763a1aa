package dashboard_test

// Tries, values and times in the timeline of a job, and the timeout of a job with PerStep.

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/dashboard"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func TestTheTimelineShowsTriesAndOnlyOperatorsSeeTheirErrors(t *testing.T) {
	pgtest.InCheck(t)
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
	pgtest.InCheck(t)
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
	s.Exec(`select rebase.store_version(id, fence, '', 2) from rebase.jobs`)
	require.NotContains(t, s.get(jobPath(id)).text(), "Times out", "a version is no progress")
	require.NoError(t, rebase.Signal[int]("go").Send(t.Context(), s.Q, id, 1))
	require.NotContains(t, s.get(jobPath(id)).text(), "Times out", "a signal is no progress")
	s.Exec(`select rebase.store_step(id, fence, 'think', '1') from rebase.jobs`)
	require.Regexp(t, `Times out\s*in 2 h`, s.get(jobPath(id)).text())
}

func TestThePageOfAJobHasItsVersionEvenIfItsErrorIsHidden(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := newSite(t, nil)
	id := s.Enqueue("order", nil)
	require.NotContains(t, s.get(jobPath(id)).text(), "Version")
	s.Exec(`insert into rebase.steps (job, kind, name, value) values ($1, 'code', '', '2')`, id)
	require.Regexp(t, `Version\s*2\s*Attempts`, s.get(jobPath(id)).text())

	s.Exec(`insert into rebase.steps (job, kind, name, value) values ($1, 'code', 'patch', '3')`, id)
	s.Exec(`update rebase.jobs set runs = 1, detailed = true`)
	s.Once("order", nil, func(ctx context.Context, job *rebase.Job) error { return job.Sleep(ctx, "stops the job", time.Hour) })
	s.IdleWorker("order")
	text := s.get(jobPath(id)).text()
	require.Regexp(t, `Version\s*2; a patch needs a worker with at least Version 3`, text)
	require.Contains(t, text, "needs at least Version 3, which no live worker has")

	s.Exec(`delete from rebase.steps where kind = 'code' and name = ''`)
	require.Regexp(t, `Version\s*0; a patch needs`, s.get(jobPath(id)).text())
}

func TestOnlyLongValuesAreFoldedAndOnlyOperatorsSeeThem(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := newSite(t, ann())
	id := s.Enqueue("order", nil)
	long := `"<i>hush` + strings.Repeat("é", 200) + `"`
	s.Exec(`insert into rebase.steps (job, kind, name, value) values ($1, 'step', 'short', '7731'), ($1, 'step', 'long', $2::text::json)`, id, long)
	a := s.get(jobPath(id))
	require.Contains(t, a.text(), "short is done 7731")
	require.Contains(t, a.text(), "é…"+long)
	require.Equal(t, 1, strings.Count(a.body, "<details><summary><code"))
	require.NotContains(t, siteOn(t, s.Rig, nil).get(jobPath(id)).body, "hush")
}

// A wait stores its beginning and its deadline, but not the time of its outcome.
func TestTheTimelineDoesNotShowTheBeginningOfAWaitAsItsEnd(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := newSite(t, nil)
	id := s.Enqueue("order", nil)
	s.Exec(`
insert into rebase.steps (job, kind, name, at, deadline, sleeps, value) values
  ($1, 'step', 'charge', '2020-01-01Z', null, false, '1'),
  ($1, 'wait', 'approved', '2020-01-02Z', '2020-02-01Z', false, '[true]'),
  ($1, 'wait', 'nap', '2020-01-03Z', '2020-02-01Z', true, '[null]'),
  ($1, 'wait', '', '2020-01-04Z', null, false, '[null]'),
  ($1, 'wait', 'rest', '2020-01-05Z', '2020-01-06Z', true, '[]'),
  ($1, 'wait', 'paid', '2020-01-07Z', '2020-01-08Z', false, '[]'),
  ($1, 'wait', 'shipped', '2020-01-09Z', '2100-01-01Z', false, null)`, id)
	text := s.get(jobPath(id)).text()
	require.Contains(t, text, "1 Jan 00:00:00 charge is done "+
		"approved has arrived; the job waited from 2 Jan 00:00:00 "+
		"nap was ended by a signal; the job waited from 3 Jan 00:00:00 "+
		"children have ended; the job waited from 4 Jan 00:00:00 "+
		"6 Jan 00:00:00 rest slept for")
	require.Contains(t, text, "8 Jan 00:00:00 paid did not arrive")
	require.Contains(t, text, "9 Jan 00:00:00 shipped is awaited")
	s.Ended(id, rebase.StatusCancelled)
	require.Contains(t, s.get(jobPath(id)).text(), "shipped was still open when the job ended; the job waited from 9 Jan 00:00:00")
}

func TestALongWorkflowShowsItsLatestStepsAndLinksToWholeValues(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := newSite(t, ann())
	id := s.Enqueue("agent", nil)
	s.Exec(`insert into rebase.steps (job, kind, name, at, value)
		select $1, 'step', 'turn ' || i, now() - (301 - i) * interval '1 s', to_json('<b>' || repeat('x', 2000) || i) from generate_series(1, 300) i`, id)
	job := s.get("job?id=" + harness.Itoa(id))
	require.Regexp(t, `(?s)<summary>290 earlier steps</summary>.*turn 290<.*</ol>\s*</details>.*turn 291<`, job.body)
	links := job.links("value?")
	require.Len(t, links, 300)
	require.Contains(t, s.get(links[299]).body, "&lt;b&gt;"+strings.Repeat("x", 2000)+"300")

	redacting := ann()
	redacting.Redact = func(*rebase.Job) {}
	for _, opts := range []*dashboard.Options{redacting, {}} {
		hidden := siteOn(t, s.Rig, opts)
		require.Empty(t, hidden.get("job?id="+harness.Itoa(id)).links("value?"))
		require.Equal(t, http.StatusForbidden, hidden.get(links[0]).code)
	}
	require.Equal(t, http.StatusBadRequest, s.get("value?id=1&name=a&at=noon").code)
	s.Exec(`delete from rebase.steps`)
	require.Equal(t, http.StatusNotFound, s.get(links[0]).code)
}

func TestAWaitNamesTheEditedStartOfItsJob(t *testing.T) {
	t.Parallel()
	s := newSite(t, ann())
	id := s.Enqueue("order", nil)
	s.Once("order", nil, func(ctx context.Context, job *rebase.Job) error {
		_, _, err := rebase.Signal[bool]("approved").Await(ctx, job, time.Hour)
		return err
	})
	require.NoError(t, s.Q.Edit(t.Context(), id, rebase.Edit{RunAt: time.Date(2100, 1, 2, 0, 0, 0, 0, time.UTC)}))
	text := s.get(jobPath(id)).text()
	require.NotContains(t, text, "is awaited until")
	require.Contains(t, text, "but cannot continue the job before its edited start, 2 Jan 2100")
	require.Contains(t, text, `does not continue earlier if its wait "approved" ends`)
}
