package dashboard_test

// The buttons with which an operator repairs a queue, and the pages that lead to them.

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/dashboard"
	"github.com/rebasejobs/rebase/internal/health"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// confirm opens a preview and presses its first button.
func (s *site) confirm(path string) answer {
	s.t.Helper()
	a := s.get(path)
	require.Contains(s.t, a.body, `method="post"`, a.heading())
	return s.post(a.links("do=")[0], nil)
}

func TestTheVerdictIsAvailableAsJSON(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := newSite(t, nil)
	s.serve("a")
	s.dead("a", "hush", 3)
	a := s.get("verdict.json")
	var report health.Report
	require.NoError(t, json.Unmarshal([]byte(a.body), &report))
	require.Equal(t, []any{http.StatusOK, health.Act, s.get("").heading()}, []any{a.code, report.Level, report.Heading})
	require.Equal(t, health.KindDeadLetters, report.Findings[0].Kind)
	require.NotContains(t, a.body, "hush", "a reader sees no errors")

	a = siteOn(t, harness.NewRigOn(t, pgtest.Empty(t)), nil).get("verdict.json")
	require.Equal(t, http.StatusServiceUnavailable, a.code)
	require.Contains(t, a.body, `"level":"unknown","headline":"The schema is missing"`)
}

func TestRemovingAHoldAlsoStartsTheRefusedJob(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	for page, action := range map[string]string{"": "do=end-hold", "task?task=a": "do=end-hold"} {
		s := newSite(t, ann())
		require.NoError(t, s.Q.SetLimits(t.Context(), rebase.Limits{Task: "a", Lane: "acme", Slots: 2}))
		later := s.Enqueue("a", &rebase.EnqueueOptions{Lane: "acme", Delay: 30 * time.Minute})
		id := s.Enqueue("a", &rebase.EnqueueOptions{Lane: "acme"})
		s.Handle("a", nil, func(_ context.Context, job *rebase.Job) error {
			if job.Runs == 1 {
				return rebase.RateLimited(time.Hour, harness.ErrBoom)
			}
			return nil
		})
		s.shows(jobPath(id), "was snoozed")
		s.post(s.get(page).links(action)[0], nil)
		s.Ends(id, rebase.StatusSucceeded)
		require.Zero(t, s.Job(later).Runs)
		require.True(t, harness.Ask[bool](s.Rig, `select exists (select from rebase.limits where slots = 2)`), "the limits stay")
	}
}

func TestPausingALaneKeepsItsOtherLimits(t *testing.T) {
	t.Parallel()
	s := newSite(t, ann())
	s.serve("a")
	require.NoError(t, s.Q.SetLimits(t.Context(), rebase.Limits{Task: "a", Lane: "acme", Slots: 2, Rate: rebase.Rate{Jobs: 5, Burst: 3}}))
	a := s.post("?do=pause-lane&task=a&lane=acme", nil)
	require.Contains(t, a.heading(), "lane acme is paused")
	require.Contains(t, s.post(a.links("do=resume-lane")[0], nil).heading(), "All is well")
	require.Equal(t, "2 5 3", harness.Ask[string](s.Rig, `select concat_ws(' ', slots, jobs, burst) from rebase.limits`))
}

func TestARetiredSubscriberIsRemoved(t *testing.T) {
	t.Parallel()
	s := newSite(t, ann())
	s.serve("a")
	s.Exec(`insert into rebase.subscriptions (topic, task) values ('order.paid', 'retired')`)
	s.Exec(`update rebase.jobs set run_at = now() - interval '1 hour' where id = $1`, s.Enqueue("retired", nil))
	require.Len(t, s.get("task?task=retired").links("do=unsubscribe"), 1)
	ask := s.get("").links("do=unsubscribe")[0]
	require.Equal(t, "Unsubscribe retired from order.paid?", s.get(ask).heading())
	s.confirm(ask)
	require.Zero(t, harness.Ask[int](s.Rig, `select count(*)::int from rebase.subscriptions`))
}

func TestARunningJobShowsItsWorkAndIsRestarted(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := newSite(t, ann())
	id := s.Enqueue("import", nil)
	s.Handle("import", nil, func(ctx context.Context, job *rebase.Job) error {
		if job.Runs > 1 {
			return nil
		}
		job.SetProgress(30, 120, "rows")
		if err := job.Save(ctx, map[string]int{"line": 30}); err != nil {
			return err
		}
		return harness.UntilDone(ctx, job)
	})
	s.shows("jobs?status=running", `{"line": 30}`)
	a := s.shows("jobs?status=running", "30 of 120")
	require.Regexp(t, `30 of 120, rows (< )?\d+ s ago`, a.text())
	require.Contains(t, siteOn(t, s.Rig, nil).get("jobs?status=running").text(), "checkpoint stored")
	ask := a.links("do=restart")[0]
	require.Contains(t, s.get(ask).text(), "continues from its checkpoint")
	require.Contains(t, s.confirm(ask).text(), "The job was restarted.")
	s.Ends(id, rebase.StatusSucceeded)
	require.Equal(t, http.StatusConflict, s.post("job?do=restart&id="+harness.Itoa(id), nil).code, "a job that has ended does not run twice")
}

func TestCancelledJobsAreRedrivenOnlyIfTheSelectionNamesThem(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := newSite(t, ann())
	ids := append(s.EnqueueMany("a", 4, nil), s.dead("a", "boom", 3)...)
	_, err := s.Q.CancelAll(t.Context(), rebase.Filter{Task: "a"}, "")
	require.NoError(t, err)
	require.Contains(t, s.confirm(fmt.Sprintf("confirm?do=redrive&id=%d&id=%d", ids[0], ids[4])).text(), "2 jobs were redriven")
	require.Contains(t, s.confirm("confirm?do=redrive&of=task%3Da").text(), "2 jobs were redriven")
	cancelled := "confirm?do=redrive&of=" + url.QueryEscape("task=a&status=cancelled")
	require.Equal(t, "Redrive 3 cancelled jobs of a?", s.get(cancelled).heading())
	require.Contains(t, s.get(cancelled).text(), "--status cancelled")
	s.confirm(cancelled)
	require.Equal(t, 7, s.Count(`status = 'pending'`))
}

func TestAllDeadLettersOfATaskAreRedriven(t *testing.T) {
	t.Parallel()
	s := newSite(t, ann())
	s.dead("a", "refused", 2)
	s.dead("a", "no such mailbox", 1)
	s.dead("b", "refused", 1)
	require.Contains(t, s.confirm(s.get("dead").links("do=redrive")[0]).text(), "3 jobs were redriven")
}

func TestACopyIsEditedAndEnqueued(t *testing.T) {
	t.Parallel()
	s := newSite(t, ann())
	made, err := s.Q.Enqueue(t.Context(), "mail", map[string]string{"to": "ann@example\u202e\u0085"},
		&rebase.EnqueueOptions{Lane: "acme", IdempotencyKey: "k", MaxAttempts: 7, Meta: map[string]string{"tenant": "acme"}})
	require.NoError(t, err)
	form := s.get(s.get(jobPath(made.ID)).links("copy?")[0])
	require.Contains(t, form.text(), `{ "to": "ann@example\u202e\u0085" }`)
	send := form.links("do=copy")[0]
	a := s.post(send, url.Values{"payload": {`{"to": ann}`}})
	require.Equal(t, http.StatusBadRequest, a.code)
	require.Contains(t, a.text(), `{"to": ann}`, "the operator's text is not lost")
	require.Contains(t, s.post(send, url.Values{"payload": {"{\r\n\"to\": \"ann@example.org\"}"}}).text(), "The copy was enqueued.")
	j := s.Job(harness.Ask[int64](s.Rig, `select id from rebase.jobs where id <> $1`, made.ID))
	require.JSONEq(t, `{"to": "ann@example.org"}`, string(j.Payload))
	require.Equal(t, []any{"mail", "acme", "", 7, "acme"}, []any{j.Task, j.Lane, j.IdempotencyKey, j.MaxAttempts, j.Meta["tenant"]})
}

func TestACopyInASequenceKeepsAnyOutcome(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := newSite(t, ann())
	for _, anyOutcome := range []bool{false, true} {
		id := s.Enqueue("mail", &rebase.EnqueueOptions{Sequence: "s", AnyOutcome: anyOutcome})
		require.NoError(t, s.Q.MarkSucceeded(t.Context(), id, ""))
		form := s.get(s.get(jobPath(id)).links("copy?")[0])
		require.Contains(t, s.post(form.links("do=copy")[0], url.Values{"payload": {"1"}}).text(), "The copy was enqueued.")
		require.Equal(t, anyOutcome, harness.Ask[bool](s.Rig, `select any_outcome from rebase.conditions where id > $1`, id))
	}
}

func TestAScheduleShowsItsIntervalAndItsLastRuns(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := newSite(t, ann())
	require.NoError(t, s.Q.SetSchedule(t.Context(), rebase.Schedule{ID: "s", Every: time.Second, Task: "a"}))
	worker := s.Handle("a", nil, func(_ context.Context, job *rebase.Job) error { return rebase.Permanent(harness.ErrBoom) })
	s.Until(func() bool { return s.Count(`dead`) >= 2 }, "two slots run")
	require.NoError(t, worker.Stop())
	s.Exec(`delete from rebase.jobs where id = (select max(id) from rebase.jobs)`)
	list := s.get("schedules")
	require.Contains(t, list.text(), "every 1 s")
	a := s.get(list.links("schedule?")[0])
	require.Regexp(t, `s: \d+ of its last \d+ runs failed`, a.heading())
	require.Contains(t, a.text(), harness.ErrBoom.Error())
	require.Contains(t, a.text(), "Its job was deleted.")

	a = s.post("schedules?do=fire&schedule=s", nil)
	require.Contains(t, a.text(), "Schedule “s” has fired.")
	require.Equal(t, []string{jobPath(harness.Ask[int64](s.Rig, `select id from rebase.jobs where idempotency_key is null`))}, a.jobs())
}

func TestATaskWithoutDueJobsShowsItsRetries(t *testing.T) {
	t.Parallel()
	s := newSite(t, ann())
	s.serve("a")
	s.EnqueueMany("a", 3, nil)
	s.Exec(`update rebase.jobs set attempts = 1, runs = 1, run_at = now() + interval '1 hour', last_error = 'order ' || 4200 + id || ': refused'`)
	a := s.get("task?task=a")
	require.Equal(t, "a has 3 jobs that failed and will run again", a.heading())
	require.Regexp(t, `Retries by error .*3 jobs order …: refused`, a.text())
}

func TestATaskWithManyLimitsReportsThatTheTableIsCut(t *testing.T) {
	t.Parallel()
	s := newSite(t, nil)
	s.Exec(`insert into rebase.limits (task, lane, slots) select 'a', 'l' || i, 1 from generate_series(1, 1200) i`)
	require.Contains(t, s.get("task?task=a").text(), "These are the first 1,000 of 1,200.")
}

func TestAJobHasTheLinksOfTheService(t *testing.T) {
	t.Parallel()
	s := newSite(t, &dashboard.Options{Links: func(j *rebase.Job) []dashboard.Link {
		return []dashboard.Link{{Text: "Logs", URL: fmt.Sprintf("https://logs.example/?job=%d&m=%s", j.ID, j.Meta["m"])}, {Text: "<b>", URL: j.Lane}}
	}})
	id := s.Enqueue("a", &rebase.EnqueueOptions{Lane: "javascript:alert(1)", Meta: map[string]string{"m": "hush"}})
	a := s.get(jobPath(id))
	require.Equal(t, []string{fmt.Sprintf("https://logs.example/?job=%d&m=", id)}, a.links("logs.example"), "a reader's link has no Meta")
	require.NotContains(t, a.body, `href="javascript`)
}
