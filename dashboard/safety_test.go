package dashboard_test

// The safety rules: which users may act, which markup a page can contain, and where its links lead.

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/dashboard"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// nasty is a text with markup, control characters, and characters that change the direction of text.
const nasty = "\"'><script>alert(1)</script><img src=x onerror=alert(1)>{{.}}\x01\x1b[31m\u202egnp.exe\u2066 &amp;\r\nאבג %41 +"

// nastySite has such a text wherever a user can put one, and a payload of almost a megabyte.
func nastySite(t *testing.T, opts *dashboard.Options) *site {
	s := newSite(t, opts)
	task := strings.Map(func(r rune) rune { // names of tasks have no control characters
		if r < ' ' {
			return -1
		}
		return r
	}, nasty)
	payload := map[string]string{nasty: strings.Repeat(nasty, 1<<20/len(nasty)/2)}
	jobOpts := func(key string) *rebase.EnqueueOptions {
		return &rebase.EnqueueOptions{Lane: nasty, IdempotencyKey: key, Meta: map[string]string{nasty: nasty}}
	}
	for i := range 3 {
		made, err := s.Q.Enqueue(t.Context(), task, payload, jobOpts(fmt.Sprint(nasty, i)))
		require.NoError(t, err)
		if i > 0 {
			history, err := json.Marshal([]rebase.Attempt{{Attempt: 1, Run: 1, Worker: nasty, Outcome: "dead", Error: nasty}})
			require.NoError(t, err)
			s.Exec(`update rebase.jobs set status = 'failed', dead = true, finished_at = now(), last_error = $2, history = $3, locked_by = $2 where id = $1`, made.ID, nasty, string(history))
		}
	}
	_, err := s.Q.Enqueue(t.Context(), task, nil, jobOpts(strings.Repeat("k", 1<<19)))
	require.NoError(t, err)
	s.Exec(`insert into rebase.workers (id, host, tasks, concurrency, lease) values ($1, $1, array[$2], 5, '5 min')`, nasty, "x"+task)
	require.NoError(t, s.Q.PauseTask(t.Context(), "p"+task))
	s.Exec(`insert into rebase.schedules (id, task, cron, zone, error) values (left($1, 190), $2, '@daily', $1, $1)`, nasty, task)
	s.Exec(`insert into rebase.schedule_slots (schedule_id, slot) select id, now() from rebase.schedules`)
	s.Exec(`insert into rebase.subscriptions (topic, task) values ($1, $1)`, task)
	first := s.EnqueueMany("s"+task, 2, &rebase.EnqueueOptions{Sequence: task})[0]
	s.Enqueue(task, &rebase.EnqueueOptions{After: []int64{first}})
	s.Once("s"+task, nil, func(context.Context, *rebase.Job) error { return rebase.Permanent(errors.New(nasty)) })
	s.Enqueue("w"+task, nil)
	s.Once("w"+task, nil, awaiting(task, nasty, task))
	s.Claimed(s.Enqueue("r"+task, nil))
	return s
}

// Each page that can be reached is checked for foreign markup and control characters.
func TestTextOfUsersStaysTextOnEveryPage(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := nastySite(t, ann())
	pages := s.crawl()
	seen := map[string]bool{}
	for address, a := range pages {
		require.Less(t, a.code, 400, "%s: %s", address, a.text())
		u, err := url.Parse(address)
		require.NoError(t, err)
		seen[strings.TrimPrefix(u.Path, prefix)] = true
		require.Less(t, len(a.body), 1<<20, "%s is too large for a browser", address)
	}
	for _, screen := range []string{"", "task", "jobs", "job", "dead", "confirm", "copy", "schedules", "schedule", "workers"} {
		require.True(t, seen[screen], "no link leads to %q", screen)
	}
	var all strings.Builder
	for _, a := range pages {
		all.WriteString(a.text())
	}
	for _, part := range []string{"Related jobs", "Send the signal", "Checkpoint", "has stopped its sequence", "Restart job", "Later events"} {
		require.True(t, strings.Contains(all.String(), part), "no page has %q", part)
	}
	require.Contains(t, pages[prefix+"dead"].text(), `<script>alert(1)</script>`, "the text itself is shown")
	require.Contains(t, pages[prefix+"dead"].text(), `\u202egnp.exe`)
}

// A link selects jobs by names with line breaks and other characters that browsers change in forms.
func TestLinksSelectJobsWhateverTheirNamesAre(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := nastySite(t, ann())
	for _, m := range addresses.FindAllStringSubmatch(s.get("dead").body, -1) {
		if strings.HasPrefix(m[2], "confirm?do=redrive") {
			confirm := s.get(strings.ReplaceAll(m[2], "&amp;", "&"))
			require.Contains(t, confirm.heading(), "Redrive 2 dead letters")
			return
		}
	}
	require.Fail(t, "there is no link")
}

// everyAction is a request for each action.
func everyAction(id int64) []string {
	list := []string{"?do=pause&task=a", "?do=resume&task=b", "task?do=pause&task=a", "task?do=limits&task=a&remove=1", "schedules?do=fire&schedule=s", "schedules?do=pause-schedule&schedule=s",
		"schedules?do=resume-schedule&schedule=s", "schedules?do=delete-schedule&schedule=s",
		"?do=pause-lane&task=a&lane=l", "?do=resume-lane&task=a&lane=l", "?do=end-hold&task=a", "task?do=unsubscribe&task=a&topic=t", "webhooks?do=disable&endpoint=e",
		fmt.Sprintf("copy?do=copy&id=%d", id), fmt.Sprintf("job?do=signal&signal=go&id=%d", id)}
	for _, do := range []string{"restart", "run", "retry", "redrive", "cancel", "delete"} {
		list = append(list, fmt.Sprintf("job?do=%s&id=%d", do, id), "confirm?do="+do+"&of=task%3Da")
	}
	return list
}

// fingerprint describes everything that an action can change.
func (s *site) fingerprint() string {
	return harness.Ask[string](s.Rig, `
		select concat((select string_agg(j::text, ';' order by j.id) from rebase.jobs j), (select string_agg(p::text, ';') from rebase.paused p),
			(select string_agg(c::text, ';') from rebase.schedules c),
			(select string_agg(l::text, ';') from rebase.limits l), (select string_agg(s::text, ';') from rebase.steps s),
			(select string_agg(s::text, ';') from rebase.subscriptions s))`)
}

func actionSite(t *testing.T, opts *dashboard.Options) (*site, int64) {
	s := newSite(t, opts)
	id := s.dead("a", "boom", 1)[0]
	s.Enqueue("a", nil)
	require.NoError(t, s.Q.PauseTask(t.Context(), "b"))
	require.NoError(t, s.Q.SetLimits(t.Context(), rebase.Limits{Task: "a", Slots: 3}))
	require.NoError(t, s.Q.SetSchedule(t.Context(), rebase.Schedule{ID: "s", Cron: "@daily", Task: "a"}))
	s.Exec(`insert into rebase.subscriptions (topic, task) values ('t', 'a')`)
	s.Enqueue("waits", nil)
	s.EnqueueMany("ordered", 2, &rebase.EnqueueOptions{Sequence: "q"})
	s.Once("waits", nil, awaiting("ask", "", "go"))
	s.Once("ordered", nil, func(context.Context, *rebase.Job) error { return rebase.Permanent(harness.ErrBoom) })
	s.Claimed(s.Enqueue("runs", nil))
	return s, id
}

func TestOnlyOperatorsCanAct(t *testing.T) {
	t.Parallel()
	for name, opts := range map[string]*dashboard.Options{
		"no options": nil, "no Operator": {}, "a user who may only read": {Operator: func(*http.Request) string { return "" }},
	} {
		t.Run(name, func(t *testing.T) {
			pgtest.InCheckExcept(t, "a user who may only read")
			t.Parallel()
			s, id := actionSite(t, opts)
			before := s.fingerprint()
			for _, path := range everyAction(id) {
				require.Equal(t, http.StatusForbidden, s.post(path, nil).code, path)
			}
			require.Equal(t, before, s.fingerprint())
			for address, a := range s.crawl() {
				require.NotContains(t, a.body, `method="post"`, address)
				require.NotRegexp(t, `(confirm|copy)\?`, a.body, address)
			}
			require.Equal(t, http.StatusForbidden, s.get(fmt.Sprint("copy?id=", id)).code)
			require.NotContains(t, s.get("schedules?delete=s").body, `method="post"`)
			require.Contains(t, s.get("").text(), "You have read-only access.")
		})
	}
}

func TestActionsFromOtherSitesAreRejected(t *testing.T) {
	t.Parallel()
	s, id := actionSite(t, ann())
	before := s.fingerprint()
	for _, path := range everyAction(id) {
		for header, value := range map[string]string{"Sec-Fetch-Site": "cross-site", "Origin": "https://evil.example"} {
			r := harness.Press(t.Context(), prefix+path, nil)
			r.Header.Set(header, value)
			require.Equal(t, http.StatusForbidden, s.do(r).code, path)
		}
	}
	require.Equal(t, before, s.fingerprint())
}

// Without TLS, a browser sends no Sec-Fetch-Site. Its Origin then differs from a Host that a proxy has changed.
func TestActionsBehindAPlainProxyNeedATrustedOrigin(t *testing.T) {
	t.Parallel()
	opts := ann()
	opts.TrustedOrigins = []string{"http://admin.example"}
	s := newSite(t, opts)
	from := func(origin string) answer {
		r := harness.Press(t.Context(), prefix+"?do=pause&task=a", nil)
		r.Header.Set("Origin", origin)
		return s.do(r)
	}
	refused := from("http://other.example")
	require.Equal(t, http.StatusForbidden, refused.code)
	require.Contains(t, refused.text(), "Let the proxy keep Host, use TLS, or add")
	require.Equal(t, http.StatusSeeOther, from("http://admin.example").code)
	require.Panics(t, func() { dashboard.New(s.Q, &dashboard.Options{TrustedOrigins: []string{"admin.example"}}) })
}

func TestAGetChangesNothing(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s, id := actionSite(t, ann())
	before := s.fingerprint()
	for _, path := range everyAction(id) {
		s.get(path)
	}
	s.crawl()
	require.Equal(t, before, s.fingerprint())
}

func TestTheOperatorIsInTheLogAndInTheReason(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := newSite(t, ann())
	one, two, three := s.Enqueue("a", nil), s.Enqueue("b", nil), s.Enqueue("b", nil)
	a := s.post(fmt.Sprintf("confirm?do=cancel&id=%d", one), url.Values{"reason": {"the order was withdrawn"}})
	require.Contains(t, a.why(), "cancelled by ann: the order was withdrawn")
	s.post("confirm?do=cancel&of=task%3Db", nil)
	for _, id := range []int64{two, three} {
		j, err := s.Q.Job(t.Context(), id)
		require.NoError(t, err)
		require.Equal(t, "cancelled by ann", j.LastError)
	}
	require.Len(t, s.Log.Matching("INFO", "an operator acted", "operator=ann", "action=cancel", "jobs=1", fmt.Sprintf("job_id=%d", one)), 1)
	require.Len(t, s.Log.Matching("INFO", "operator=ann", "action=cancel", "jobs=2", "task=b"), 1)
	s.post("?do=pause&task=a", nil)
	require.Len(t, s.Log.Matching("operator=ann", "action=pause", "task=a"), 1)
	s.post("schedules?do=fire&schedule=none", nil)
	require.Len(t, s.Log.Matching("WARN", "an action failed", "operator=ann", "action=fire", "schedule=none"), 1)
}

// secretSite has a secret in every field that readers may not see.
func secretSite(t *testing.T, opts *dashboard.Options) *site {
	s := newSite(t, opts)
	for range 2 {
		made, err := s.Q.Enqueue(t.Context(), "a", "hush", &rebase.EnqueueOptions{Meta: map[string]string{"m": "hush"}})
		require.NoError(t, err)
		s.Exec(`update rebase.jobs set attempts = 1, run_at = now() + interval '1 hour', last_error = 'hush 451', history = '[{"attempt": 1, "outcome": "failed", "error": "hush"}]' where id = $1`, made.ID)
	}
	s.dead("a", "hush 550", 2)
	require.NoError(t, s.Q.SetSchedule(t.Context(), rebase.Schedule{ID: "s", Cron: "@daily", Task: "a"}))
	s.Exec(`update rebase.schedules set error = 'the trigger says hush'`)
	return s
}

func TestReadersSeeNoPayloadsMetaAndErrors(t *testing.T) {
	t.Parallel()
	s := secretSite(t, nil)
	for address, a := range s.crawl() {
		require.NotContains(t, a.body, "hush", address)
	}
	for _, search := range []string{"error=hush", "meta=m%3Dhush", "status=failed&error=hush"} {
		a := s.get("jobs?" + search)
		require.NotContains(t, a.body, "job?id=", "a search must not find what the user may not see")
	}
	operator := siteOn(t, s.Rig, ann())
	require.Contains(t, operator.get("dead").text(), "hush 550")
	require.Contains(t, operator.get("jobs?error=hush").body, "job?id=")
	require.Contains(t, operator.get("schedules").text(), "the trigger says hush")
}

// Handlers write notes of their progress, which may contain data of customers.
func TestReadersSeeNoNotesOfProgress(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	for _, opts := range []*dashboard.Options{nil, ann()} {
		s := newSite(t, opts)
		id := s.Enqueue("a", nil)
		s.Once("a", nil, func(_ context.Context, job *rebase.Job) error {
			job.SetProgress(1, 2, "sending to hush@example.org")
			return nil
		})
		require.Equal(t, opts != nil, strings.Contains(s.get("job?id="+harness.Itoa(id)).body, "hush"))
	}
}

func TestRedactHidesTextFromOperatorsToo(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	opts := ann()
	opts.Redact = func(j *rebase.Job) {
		j.Payload, j.Meta, j.LastError = nil, nil, strings.ReplaceAll(j.LastError, "hush", "…")
		for i := range j.History {
			j.History[i].Error = ""
		}
	}
	s := secretSite(t, opts)
	for address, a := range s.crawl() {
		require.NotContains(t, a.body, "hush", address)
	}
	require.Contains(t, s.get("dead").text(), "… 550")
	for _, search := range []string{"error%3Dhush", "meta%3Dm%253Dhush"} {
		a := s.get("confirm?do=cancel&of=" + search)
		require.Contains(t, a.heading(), "No unfinished job", search)
		s.post("confirm?do=cancel&of="+search, url.Values{"counted": {"1 2 3 4 5 6 7 8 9"}})
	}
	require.Zero(t, harness.Ask[int](s.Rig, `select count(*)::int from rebase.jobs where status = 'cancelled'`))
	require.Contains(t, s.get("confirm?do=redrive&of=task%3Da%26error%3D550").heading(), "Redrive 2 dead letters of a whose error contains 550?")
}

func TestAnEmptySelectionIsRejected(t *testing.T) {
	t.Parallel()
	s, _ := actionSite(t, ann())
	before := s.fingerprint()
	for _, path := range []string{"confirm?do=delete&which=all&of=", "confirm?do=delete&of=x%3Dy", "confirm?do=delete", "confirm?do=delete&which=picked&of=task%3Da"} {
		require.Equal(t, http.StatusBadRequest, s.get(path).code, path)
		require.Equal(t, http.StatusBadRequest, s.post(path, nil).code, path)
	}
	require.Equal(t, before, s.fingerprint())
}

// With a proxy's "Referrer-Policy: no-referrer", a browser would send "Origin: null". The element overrides the header.
func TestEachPageRepeatsItsReferrerPolicy(t *testing.T) {
	t.Parallel()
	s := newSite(t, ann())
	for _, path := range []string{"", jobPath(s.Enqueue("a", nil)), "confirm?do=cancel&id=1"} {
		require.Contains(t, s.get(path).body, `<meta name="referrer" content="same-origin">`, path)
	}
}
