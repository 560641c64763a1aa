package dashboard_test

// Waiting jobs, the last outcomes of schedules and endpoints, and pages whose time is over.

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"net/url"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/webhook"
)

// waits makes the jobs 1 to 3 in a sequence whose first job fails, and 4 to 6, which await "approved". 4 and 5 were sent "approve".
func (s *site) waits() {
	s.EnqueueMany("post", 3, &rebase.EnqueueOptions{Sequence: "account-7"})
	asking := s.EnqueueMany("refund", 3, nil)
	s.Drain(map[string]rebase.Handler{
		"post":   func(context.Context, *rebase.Job) error { return errors.New("ledger is closed") },
		"refund": awaiting("ask", "ticket", "approved"),
	})
	for _, id := range asking[:2] {
		require.NoError(s.t, rebase.Signal[string]("approve").Send(s.t.Context(), s.Q, id, "yes"))
	}
}

func TestAnOperatorBrowsesWaitingJobsAndCancelsThoseWithTheWrongSignal(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := newSite(t, ann())
	require.Contains(t, s.get("waiting").heading(), "No job waits")
	s.waits()
	a := s.get("waiting")
	require.Equal(t, "6 jobs wait, 3 of them for a signal", a.heading())
	require.Regexp(t, `account-7 2 behind job 1 of post pending retry in \d+ min ledger is closed`, a.text())
	const warning = "2 jobs of refund await “approved”, but were sent “approve”."
	require.Contains(t, a.text(), warning)
	require.Contains(t, s.get("task?task=refund").text(), warning)
	require.Contains(t, s.get("task?task=post").text(), "Longest sequences")

	turn := s.get(a.links("waits=turn")[0])
	require.Contains(t, turn.heading(), "2 pending jobs waiting for their turn")
	require.Contains(t, turn.text(), "sequence account-7 0 of 3 attempts in its turn")
	for _, tab := range turn.links("status=") {
		require.Equal(t, http.StatusOK, s.get(tab).code, tab)
	}
	wrong := s.get(a.links("unreceived=approve")[0])
	require.ElementsMatch(t, []string{"job?id=4", "job?id=5"}, wrong.jobs())
	require.Contains(t, wrong.text(), "after signal “approved”was sent “approve”")

	cancel := "confirm?do=cancel&of=" + url.QueryEscape("unreceived=approve")
	require.Contains(t, s.get(cancel).text(), "--unreceived approve")
	require.Contains(t, s.confirm(cancel).text(), "2 jobs were cancelled")
	require.Equal(t, rebase.StatusPending, s.status(6))
	require.Equal(t, http.StatusBadRequest, s.get("jobs?waits=godot").code)
}

func TestWaitingJobsRevealNothingThatIsHidden(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := redacting(t, func(j *rebase.Job) {
		j.Sequence = ""
		j.LastError = ""
	})
	s.waits()
	for _, path := range []string{"waiting", "task?task=post", "jobs?waits=turn"} {
		require.NotContains(t, s.get(path).body, "account-7", path)
		require.NotContains(t, s.get(path).body, "ledger", path)
		require.NotContains(t, siteOn(t, s.Rig, nil).get(path).body, "ledger", path)
	}
	require.Contains(t, s.get("jobs?waits=turn").text(), "in its turn")
	require.Contains(t, s.post("confirm?do=delete&of="+url.QueryEscape("waits=turn&sequence=account-7"), url.Values{"counted": {"1 2 3 4 5"}}).text(), "No job was deleted")
}

// fired adds a schedule that has fired once, and returns its job.
func (s *site) fired(id string) int64 {
	require.NoError(s.t, s.Q.SetSchedule(s.t.Context(), rebase.Schedule{ID: id, Task: id, Cron: harness.DistantCron()}))
	s.Exec(`update rebase.schedules set last_slot = '2020-01-01 00:00Z' where id = $1`, id)
	s.Exec(`insert into rebase.schedule_slots (schedule_id, slot) values ($1, '2020-01-01 00:00Z')`, id)
	return s.Enqueue(id, harness.Keyed(id+"@2020-01-01T00:00:00Z"))
}

func TestTheListOfSchedulesShowsTheLastOutcomes(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := newSite(t, ann())
	s.fired("bill")
	s.fired("clean")
	s.fired("digest")
	require.NoError(t, s.Q.Delete(t.Context(), s.fired("export")))
	s.Drain(map[string]rebase.Handler{"clean": harness.Succeed, "bill": func(context.Context, *rebase.Job) error { return rebase.Permanent(harness.ErrBoom) }})
	require.Regexp(t, `bill .* failed .* clean .* succeeded .* digest .* pending .* export .* outcome unknown`, s.get("schedules").text())
	require.Equal(t, "export: the outcome of 1 of its last 1 run is unknown", s.get("schedule?schedule=export").heading())
}

func (s *site) deliver(hooks *webhook.Dispatcher) {
	_, err := hooks.Publish(s.t.Context(), nil, webhook.Delivery{Event: "order.paid", Body: []byte(`{}`)})
	require.NoError(s.t, err)
	w := s.Worker(nil)
	hooks.Register(w)
	_, err = w.RunOnce(s.t.Context())
	require.NoError(s.t, err)
}

func TestAFailingEndpointShowsItsErrorToOperators(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	for _, status := range []int{http.StatusServiceUnavailable, http.StatusMovedPermanently} { // a retry, and a dead letter
		s, hooks := hookSiteWith(t, status)
		s.deliver(hooks)
		require.Regexp(t, `Last error: [^.]*`+harness.Itoa(int64(status)), s.get("webhooks").text())
		s.serve(webhook.Task)
		require.NotContains(t, siteOn(t, s.Rig, nil).get("webhooks").text(), "Last error")
	}
}

func TestTimesAndLongNamesInLists(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := newSite(t, ann())
	long := strings.Repeat("x", 250)
	s.Enqueue(long, nil)
	s.Exec(`update rebase.jobs set status = 'succeeded', finished_at = now() + interval '10 min'`) // later than the time of the page
	text := s.get("jobs").text()
	require.Contains(t, text, "< 1 s ago")
	require.NotContains(t, text, long)

	id := s.Enqueue("refund", nil)
	s.Exec(`insert into rebase.steps (job, kind, name, at, deadline, value) values ($1, 'wait', 'approved', '2020-01-01 10:00Z', '2020-01-01 13:00Z', '[]')`, id)
	require.Contains(t, s.get(jobPath(id)).text(), "1 Jan 13:00:00 approved did not arrive within 3 h")
}

// getWithin returns a page for which the time is over after some rounds of reads, and reports whether the page needed more.
func (s *site) getWithin(path string, rounds int) (a answer, late bool) {
	pool := pg.Pool{Pool: s.Pool}
	ctx := pool.ReadWith(s.t.Context(), func(_ context.Context, statements ...pg.Statement) error {
		if rounds == 0 {
			late = true
			return context.DeadlineExceeded
		}
		rounds--
		return pool.Read(s.t.Context(), statements...)
	})
	a = s.do(httptest.NewRequestWithContext(ctx, http.MethodGet, prefix+path, nil))
	return a, late
}

// The time ends before each read of each page. The page must then report that, and its heading must not count what it has not read.
func TestNoPageShowsWhatItCouldNotReadAsZeroOrAbsent(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s, hooks := hookSite(t)
	s.waits()
	blocker := s.EnqueueMany("book", 2, &rebase.EnqueueOptions{Sequence: "books"})[0]
	parent := s.Enqueue("total", &rebase.EnqueueOptions{Children: []rebase.Item{{Task: "part"}}})
	s.fired("clean")
	s.Drain(map[string]rebase.Handler{"clean": harness.Succeed, "book": func(context.Context, *rebase.Job) error { return rebase.Permanent(harness.ErrBoom) }})
	s.deliver(hooks)
	s.Exec(`update rebase.schedules set next_run_at = now() + interval '300 days 12 hours'`)
	id := harness.Itoa(parent)
	for _, path := range []string{
		"jobs", "jobs?status=running", "jobs?waits=signal", "waiting", "dead", "dead?tried=1", "schedules", "schedule?schedule=clean", "workers", "webhooks",
		"task?task=post", "task?task=book", jobPath(blocker), jobPath(blocker + 1), jobPath(parent), "copy?id=" + id, "edit?id=" + id,
		"confirm?do=mark&id=" + id, "confirm?do=cancel&id=" + id, "confirm?do=delete&of=task%3Drefund", "confirm?do=cancel&of=waits%3Dturn",
	} {
		whole := s.get(path)
		require.Equal(t, http.StatusOK, whole.code, path)
		require.NotContains(t, whole.text(), "too slow", path)
		for rounds := 1; ; rounds++ {
			a, late := s.getWithin(path, rounds)
			if !late {
				break
			}
			if a.code == http.StatusServiceUnavailable {
				continue
			}
			require.Regexp(t, `these parts are unknown|The search.* has reached`, a.text(), "%s after %d rounds", path, rounds)
			if withoutAge(a.heading()) != withoutAge(whole.heading()) {
				require.Regexp(t, `unknown|\d\+|found yet|found in|^Jobs|^Pending jobs`, a.heading(), "%s after %d rounds", path, rounds)
			}
		}
	}
}

// withoutAge removes the parts of a heading that change while the test runs.
func withoutAge(heading string) string {
	return regexp.MustCompile(`(< )?\d+ (s|min|h)\b`).ReplaceAllString(heading, "")
}
