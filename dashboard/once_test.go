package dashboard_test

import (
	"context"
	"html"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/dashboard"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/webhook"
)

// A form is the request that a browser sends for a button.
type form struct {
	markup  string
	address string
	values  url.Values
}

var (
	postForms    = regexp.MustCompile(`(?s)<form [^>]*method="post".*?</form>`)
	formButtons  = regexp.MustCompile(`(?s)<button([^>]*)>(.*?)</button>`)
	formAction   = regexp.MustCompile(`action="([^"]*)"`)
	hiddenFields = regexp.MustCompile(`<input type="hidden" name="([^"]*)" value="([^"]*)">`)
)

// form returns the request of the first button with a text or a label. typed are the operator's values.
func (s *site) form(page answer, text string, typed url.Values) form {
	s.t.Helper()
	for _, markup := range postForms.FindAllString(page.body, -1) {
		for _, button := range formButtons.FindAllStringSubmatch(markup, -1) {
			if button[2] != text && !strings.Contains(button[1], `aria-label="`+text+`"`) {
				continue
			}
			f := form{markup: markup, address: html.UnescapeString(formAction.FindStringSubmatch(button[1] + markup)[1]), values: url.Values{}}
			for _, field := range hiddenFields.FindAllStringSubmatch(markup, -1) {
				f.values.Add(field[1], html.UnescapeString(field[2]))
			}
			maps.Copy(f.values, typed)
			return f
		}
	}
	require.FailNow(s.t, "the page lacks a button", "%q is not in %s", text, page.text())
	return form{}
}

func (s *site) send(f form) answer { s.t.Helper(); return s.post(f.address, f.values) }

// everything returns the rows that an action can change.
func (s *site) everything() (rows []string) {
	for table := range strings.FieldsSeq("jobs steps limits paused schedules subscriptions claims webhook_endpoints") {
		rows = append(rows, harness.Ask[string](s.Rig, `select coalesce(string_agg(r::text, ' ' order by r::text), '') from rebase.`+table+` r`))
	}
	return rows
}

// A formCase is a button with the state in which an operator presses it.
type formCase struct {
	page, button string
	typed        url.Values
	prepare      func(*site)
	// restore leads to the state of the page again. If nil, the action leaves the button in place, or has deleted its subject.
	restore func(*site)
}

func all(steps ...func(*site)) func(*site) {
	return func(s *site) {
		for _, step := range steps {
			step(s)
		}
	}
}

func enqueued(n int, opts *rebase.EnqueueOptions) func(*site) {
	return func(s *site) { s.EnqueueMany("a", n, opts) }
}

func returning(err error) func(*site) {
	return func(s *site) { s.Once("a", nil, func(context.Context, *rebase.Job) error { return err }) }
}

func executing(sql string) func(*site) { return func(s *site) { s.Exec(sql) } }

// waiting runs a workflow that repeats one wait, until it has begun the next one.
func waiting(wait rebase.Handler) func(*site) {
	return func(s *site) {
		s.Until(func() bool {
			return 0 < s.Once("a", nil, func(ctx context.Context, job *rebase.Job) error {
				for {
					if err := wait(ctx, job); err != nil {
						return err
					}
				}
			})
		}, "the job runs")
	}
}

func formCases() map[string]formCase {
	var (
		one       = enqueued(1, nil)
		fails     = returning(rebase.Permanent(harness.ErrBoom))
		succeeds  = returning(nil)
		postponed = returning(rebase.Snooze(time.Hour))
		served    = func(s *site) { s.serve("a") }
		retried   = func(s *site) { require.NoError(s.t, s.Q.Retry(s.t.Context(), 1)) }
		claimed   = func(s *site) { s.Exec(`delete from rebase.claims`); s.Claimed(1) }
		dead      = all(one, fails)
		twelve    = all(enqueued(12, nil), fails)
		blocked   = all(enqueued(2, &rebase.EnqueueOptions{Sequence: "s"}), func(s *site) {
			s.Until(func() bool { fails(s); return s.status(1) == rebase.StatusFailed }, "the first job fails")
		}, served)
		awaitsAnHour = waiting(func(ctx context.Context, job *rebase.Job) error {
			_, _, err := rebase.Signal[any]("go").Await(ctx, job, time.Hour)
			return err
		})
		sleeps = waiting(func(ctx context.Context, job *rebase.Job) error { return job.Sleep(ctx, "rest", time.Hour) })
		awaits = waiting(func(ctx context.Context, job *rebase.Job) error {
			_, _, err := rebase.Signal[any]("go").Await(ctx, job, 0)
			return err
		})
		stepped = func(s *site) {
			s.Once("a", nil, func(ctx context.Context, job *rebase.Job) error {
				_, _ = rebase.Step(ctx, job, "charge", func(context.Context) (int, error) { return 1, nil })
				return rebase.Permanent(harness.ErrBoom)
			})
		}
		paused    = func(s *site) { require.NoError(s.t, s.Q.PauseTask(s.t.Context(), "a")) }
		resumed   = func(s *site) { require.NoError(s.t, s.Q.ResumeTask(s.t.Context(), "a")) }
		limited   = func(s *site) { require.NoError(s.t, s.Q.SetLimits(s.t.Context(), rebase.Limits{Task: "a", Slots: 5})) }
		laneStops = func(s *site) { require.NoError(s.t, s.Q.PauseLane(s.t.Context(), "a", "l")) }
		laneRuns  = func(s *site) { require.NoError(s.t, s.Q.ResumeLane(s.t.Context(), "a", "l")) }
		laneFails = returning(rebase.RetryAfter(time.Hour, harness.ErrBoom))
		scheduled = func(s *site) {
			require.NoError(s.t, s.Q.SetSchedule(s.t.Context(), rebase.Schedule{ID: "s", Task: "a", Every: time.Hour}))
		}
		scheduleStops = func(s *site) { require.NoError(s.t, s.Q.PauseSchedule(s.t.Context(), "s")) }
		scheduleRuns  = func(s *site) { require.NoError(s.t, s.Q.ResumeSchedule(s.t.Context(), "s")) }
		subscribed    = executing(`insert into rebase.subscriptions (topic, task) values ('t', 'a')`)
		delivered     = executing(`insert into rebase.jobs (id, task, lane, status, finished_at) values (1, '` + webhook.Task + `', 'good', 'succeeded', now())
			on conflict (id) do update set status = 'succeeded', finished_at = now(), updated_at = now()`)
		held = executing(`insert into rebase.limits (task, lane, held_until) values ('` + webhook.Task + `', 'bad', now() + interval '1 hour')
			on conflict (task, lane) do update set held_until = excluded.held_until`)
		undelivered = executing(`insert into rebase.jobs (task, lane, attempts, runs, last_error, run_at) values ('` + webhook.Task + `', 'bad', 1, 1, 'refused', now() + interval '1 hour')`)
		disabled    = func(s *site) { s.post("webhooks?do=disable&endpoint=bad", url.Values{"reason": {s.now().String()}}) }
		enabled     = func(s *site) { s.post("webhooks?do=enable&endpoint=bad", nil) }
		silent      = executing(`update rebase.workers set seen_at = '2020-01-01 12:00Z'`)
	)
	return map[string]formCase{
		"run a dead letter again":   {page: "job?id=1", button: "Run again", prepare: dead, restore: fails},
		"run a success again":       {page: "confirm?do=retry&id=1", button: "Run again", prepare: all(one, succeeds), restore: succeeds},
		"repair from a blocked job": {page: "job?id=2", button: "Run job 1 again", prepare: blocked, restore: fails},
		"repair from the task":      {page: "task?task=a", button: "Run again", prepare: blocked, restore: fails},
		"repair from the overview":  {page: "", button: "Run it again", prepare: blocked, restore: fails},
		"deliver again":             {page: "confirm?do=retry&from=webhooks&id=1", button: "Run again", prepare: delivered, restore: delivered},
		"run now":                   {page: "job?id=1", button: "Run now", prepare: all(one, postponed), restore: postponed},
		"restart":                   {page: "confirm?do=restart&id=1", button: "Restart", prepare: all(one, claimed), restore: claimed},
		"mark":                      {page: "confirm?do=mark&id=1", button: "Mark as succeeded", prepare: dead, restore: all(retried, fails)},
		"cancel":                    {page: "confirm?do=cancel&id=1", button: "Cancel", prepare: one, restore: retried},
		"delete":                    {page: "confirm?do=delete&id=1", button: "Delete", prepare: dead},
		"end a sleep":               {page: "job?id=1", button: "End the sleep now", prepare: all(one, sleeps), restore: sleeps},
		"send an awaited signal":    {page: "job?id=1", button: "Send the signal", typed: url.Values{"value": {"1"}}, prepare: all(one, awaits), restore: awaits},
		"approve in time":           {page: "job?id=1", button: "Send the signal", typed: url.Values{"value": {"1"}}, prepare: all(one, awaitsAnHour), restore: awaitsAnHour},
		"send another signal": {page: "job?id=1", button: "Send the signal", typed: url.Values{"signal": {"go"}, "value": {"1"}},
			prepare: all(one, stepped), restore: all()},
		"forget a step": {page: "edit?id=1", button: "Save", typed: url.Values{"forget": {"charge"}},
			prepare: all(one, stepped), restore: all(retried, stepped)},
		"copy":    {page: "copy?id=1", button: "Enqueue", typed: url.Values{"payload": {"1"}}, prepare: dead, restore: all(retried, fails)},
		"enqueue": {page: "enqueue?task=a", button: "Enqueue", typed: url.Values{"payload": {"1"}}, prepare: all(), restore: all()},

		"redrive chosen rows": {page: "confirm?do=redrive&id=1&id=2", button: "Redrive 2 jobs", prepare: twelve, restore: fails},
		"redrive ten":         {page: "confirm?do=redrive&of=task%3Da", button: "Only the first 10", prepare: twelve, restore: fails},
		"redrive all":         {page: "confirm?do=redrive&of=task%3Da", button: "Redrive 12 jobs", prepare: twelve, restore: fails},
		"run all now":         {page: "confirm?do=run&of=task%3Da", button: "Run now 2 jobs", prepare: all(one, one, postponed), restore: postponed},
		"cancel all":          {page: "confirm?do=cancel&of=task%3Da", button: "Cancel 2 jobs", prepare: all(one, one), restore: all(retried, one)},
		"delete all":          {page: "confirm?do=delete&of=task%3Da", button: "Delete 2 jobs", prepare: all(one, one), restore: all(one, one)},

		"pause from the overview": {page: "", button: "Pause", prepare: all(one, served), restore: resumed},
		"resume a task":           {page: "task?task=a", button: "Resume", prepare: all(one, paused), restore: paused},
		"resume a lane":           {page: "", button: "Resume", prepare: all(enqueued(1, &rebase.EnqueueOptions{Lane: "l"}), served, laneStops), restore: laneStops},
		"pause a lane":            {page: "", button: "Pause the lane", prepare: all(enqueued(5, &rebase.EnqueueOptions{Lane: "l", MaxAttempts: 1}), laneFails, enqueued(1, &rebase.EnqueueOptions{Lane: "l"}), served), restore: laneRuns},
		"set limits":              {page: "task?task=a", button: "Set", typed: url.Values{"slots": {"2"}}, prepare: one, restore: limited},
		"remove limits":           {page: "task?task=a", button: "Remove", prepare: all(one, limited), restore: limited},
		"remove a task's hold":    {page: "task?task=" + webhook.Task, button: "Remove the hold", prepare: all(undelivered, held), restore: held},
		"unsubscribe":             {page: "confirm?do=unsubscribe&task=a&topic=t", button: "Unsubscribe", prepare: subscribed, restore: subscribed},
		"reclaim":                 {page: "confirm?do=reclaim&worker=w", button: "Reclaim the jobs", prepare: all(served, one, claimed, silent)},

		"fire a schedule":        {page: "schedules", button: "Fire now", prepare: scheduled, restore: succeeds},
		"fire it beside its job": {page: "confirm?do=fire&schedule=s", button: "Fire now", prepare: scheduled, restore: succeeds},
		"fire it on its page":    {page: "schedule?schedule=s", button: "Fire now", prepare: scheduled, restore: succeeds},
		"pause it on its page":   {page: "schedule?schedule=s", button: "Pause", prepare: scheduled, restore: scheduleRuns},
		"pause a schedule":       {page: "schedules", button: "Pause", prepare: scheduled, restore: scheduleRuns},
		"resume a schedule":      {page: "schedules", button: "Resume", prepare: all(scheduled, scheduleStops), restore: scheduleStops},
		"delete a schedule":      {page: "schedules?delete=s", button: "Delete", prepare: scheduled, restore: scheduled},

		"ping":                {page: "webhooks", button: "Ping good", prepare: all(), restore: all()},
		"disable":             {page: "confirm?do=disable&endpoint=bad", button: "Disable", prepare: all(), restore: enabled},
		"enable":              {page: "webhooks", button: "Enable", prepare: disabled, restore: disabled},
		"enable in the table": {page: "webhooks", button: "Enable bad", prepare: disabled, restore: disabled},
		"remove a hold":       {page: "webhooks", button: "Remove the hold", prepare: all(undelivered, held), restore: held},
	}
}

// Each form is sent twice, and once more after its subject has returned to the state of the page.
func TestNoFormHasItsEffectTwice(t *testing.T) {
	t.Parallel()
	var mu sync.Mutex
	var sent []form
	t.Run("form", func(t *testing.T) {
		for name, c := range formCases() {
			t.Run(name, func(t *testing.T) {
				pgtest.InCheckExcept(t, "copy", "fire a schedule", "redrive chosen rows", "send an awaited signal")
				t.Parallel()
				f := c.requireOneEffect(t)
				mu.Lock()
				defer mu.Unlock()
				sent = append(sent, f)
			})
		}
	})
	if len(sent) == len(formCases()) { // -run may select only some cases
		requireACaseForEachForm(t, sent)
	}
}

// requireOneEffect returns the form that it has sent.
func (c formCase) requireOneEffect(t *testing.T) form {
	s, _ := hookSite(t)
	acted := func() int { return len(s.Log.Matching("an operator acted")) }
	message := ""
	acts := func(f form) {
		t.Helper()
		before, times := s.everything(), acted()
		a := s.send(f)
		require.Equal(t, times+1, acted(), a.text())
		message = a.message()
		require.NotEmpty(t, message, a.text())
		if c.button != "Ping good" { // it changes no row
			require.NotEqual(t, before, s.everything(), a.text())
		}
	}
	refuses := func(f form) {
		t.Helper()
		before, times := s.everything(), acted()
		a := s.send(f)
		require.Equal(t, before, s.everything())
		require.Equal(t, times, acted())
		require.Contains(t, a.text(), "This button was already pressed, so nothing more was changed. The first press reported: "+message)
	}
	c.prepare(s)
	f := s.form(s.get(c.page), c.button, c.typed)

	acts(f)
	refuses(f)
	if c.restore == nil {
		return f
	}
	c.restore(s)
	refuses(f)
	acts(s.form(s.get(c.page), c.button, c.typed))
	return f
}

// requireACaseForEachForm compares the forms that were sent with the actions and the templates.
func requireACaseForEachForm(t *testing.T, sent []form) {
	var markup strings.Builder
	var dos []string
	for _, f := range sent {
		markup.WriteString(f.markup + "\n")
		address, err := url.Parse(f.address)
		require.NoError(t, err)
		dos = append(dos, address.Query().Get("do"))
	}
	require.Subset(t, dos, dashboard.Actions(), "an action has no case")

	tags := regexp.MustCompile(`<form [^>]*method="post"[^>]*>|formaction="\w+\?do=[\w-]+`)
	variable := regexp.MustCompile(`\{\{if .*?\{\{end}}|\{\{.*?}}`)
	names, err := filepath.Glob("*.html")
	require.NoError(t, err)
	require.NotEmpty(t, names)
	for _, name := range names {
		text, err := os.ReadFile(name)
		require.NoError(t, err)
		require.Equal(t, strings.Count(string(text), `method="post"`), strings.Count(string(text), `{{template "shown" `), "a form of %s lacks the time of its page", name)
		for _, tag := range tags.FindAllString(string(text), -1) {
			pattern := strings.ReplaceAll(regexp.QuoteMeta(variable.ReplaceAllString(tag, "\x00")), "\x00", `[^"]*`)
			require.True(t, regexp.MustCompile(pattern).MatchString(markup.String()), "a form of %s has no case: %s", name, tag)
		}
	}
}

// An operator can open two pages, and then press a button on each.
func TestAPressDoesNotOutdateTheButtonOfAnotherSubject(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	for difference, buttons := range map[string][2]string{
		"do":       {"do=resume&task=a", "do=pause&task=a"},
		"id":       {"do=cancel&id=1", "do=cancel&id=2"},
		"of":       {"do=cancel&of=task%3Da", "do=cancel&of=task%3Db"},
		"task":     {"do=pause&task=a", "do=pause&task=b"},
		"lane":     {"do=pause-lane&task=a&lane=x", "do=pause-lane&task=a&lane=y"},
		"topic":    {"do=unsubscribe&task=a&topic=t", "do=unsubscribe&task=a&topic=u"},
		"schedule": {"do=fire&schedule=a", "do=fire&schedule=b"},
		"endpoint": {"do=disable&endpoint=good", "do=disable&endpoint=bad"},
		"signal":   {"do=signal&id=1&signal=go&value=1", "do=signal&id=1&signal=stop&value=1"},
		"worker":   {"do=reclaim&worker=v", "do=reclaim&worker=w"},
	} {
		t.Run(difference, func(t *testing.T) {
			t.Parallel()
			s, _ := hookSite(t)
			for _, name := range []string{"a", "b"} {
				s.Enqueue(name, nil)
				require.NoError(t, s.Q.SetSchedule(t.Context(), rebase.Schedule{ID: name, Task: name, Every: time.Hour}))
			}
			s.Exec(`insert into rebase.subscriptions (topic, task) values ('t', 'a'), ('u', 'a')`)
			s.Exec(`insert into rebase.workers (id, host, tasks, concurrency, lease, seen_at)
				select id, 'h', '{a}', 5, '5 min', '2020-01-01 12:00Z' from unnest('{v,w}'::text[]) id`)
			shown := s.form(s.get("task?task=a"), "Pause", nil).values.Get("shown")
			for i, button := range buttons {
				values, err := url.ParseQuery(button)
				require.NoError(t, err)
				values.Set("shown", shown)
				values.Set("counted", "1 2")
				a := s.post("confirm?"+button, values)
				require.Len(t, s.Log.Matching("an operator acted"), i+1, a.text())
			}
		})
	}
}

// The second click of a double click ends the first request, and can reach another process.
func TestOfSimultaneousPressesOneActsAlthoughItsBrowserHasLeft(t *testing.T) {
	t.Parallel()
	s := newSite(t, ann())
	formCases()["fire a schedule"].prepare(s)
	f := s.form(s.get("schedules"), "Fire now", nil)
	gone, leave := context.WithCancel(t.Context())
	leave()
	var wg sync.WaitGroup
	for range 6 {
		process := mounted(dashboard.New(s.Q, ann()))
		r := httptest.NewRequestWithContext(gone, http.MethodPost, prefix+f.address, strings.NewReader(f.values.Encode()))
		r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
		wg.Go(func() { process.ServeHTTP(httptest.NewRecorder(), r) })
	}
	wg.Wait()
	require.Equal(t, 1, s.Count("true"))
}

func TestAFormThatWasRejectedCanBeSentAgain(t *testing.T) {
	t.Parallel()
	s := newSite(t, ann())
	s.Enqueue("a", nil)
	copyOf := func(page answer, payload string) answer {
		return s.send(s.form(page, "Enqueue", url.Values{"payload": {payload}}))
	}
	first := s.get("copy?id=1")
	require.Contains(t, copyOf(first, "1").text(), "The copy was enqueued.")
	second := s.get("copy?id=1")
	require.Equal(t, http.StatusBadRequest, copyOf(second, "{").code)
	require.Contains(t, copyOf(first, "1").text(), "already pressed", "the rejection has kept the earlier press")
	require.Contains(t, copyOf(second, "2").text(), "The copy was enqueued.")
	require.Equal(t, 3, s.Count("true"))
}

func TestAnOutdatedFormKeepsTheOperatorsText(t *testing.T) {
	t.Parallel()
	for page, button := range map[string]string{"edit?id=1": "Save", "copy?id=1": "Enqueue"} {
		s := newSite(t, ann())
		s.Enqueue("a", nil)
		typed := url.Values{"payload": {"4711"}}
		f := s.form(s.get(page), button, typed)
		returning(rebase.Permanent(harness.ErrBoom))(s)
		again := s.send(f)
		require.Contains(t, again.text(), "the job has changed")
		require.Contains(t, again.body, ">4711</textarea>")
		require.Equal(t, http.StatusOK, s.send(s.form(again, button, typed)).code)
		require.Equal(t, 1, s.Count("payload = '4711'"))
	}
}

func TestAnActionOnChosenRowsLeavesOutThoseThatHaveChanged(t *testing.T) {
	t.Parallel()
	s := newSite(t, ann())
	ids := s.dead("a", "boom", 3)
	f := s.form(s.get("confirm?do=delete&id=1+2+3"), "Delete 3 jobs", nil)
	require.NoError(t, s.Q.Retry(t.Context(), ids[1]))
	require.Contains(t, s.send(f).text(), "2 jobs were deleted. The action left out 1 job that had changed")
	require.Equal(t, rebase.StatusPending, s.status(ids[1]))
}

func TestAJobThatKeepsRunningCanBeCancelled(t *testing.T) {
	t.Parallel()
	s := newSite(t, ann())
	id := s.Enqueue("a", nil)
	f := s.form(s.get("confirm?do=cancel&id=1"), "Cancel", nil)
	returning(rebase.Snooze(time.Hour))(s)
	s.send(f)
	require.Equal(t, rebase.StatusCancelled, s.status(id))
}

func TestACancellationLeavesAJobThatHasFailedAndWasRepairedSinceItsPage(t *testing.T) {
	t.Parallel()
	for attempts, failure := range map[int]error{1: harness.ErrBoom, 3: rebase.Permanent(harness.ErrBoom)} {
		s := newSite(t, ann())
		id := s.Enqueue("a", &rebase.EnqueueOptions{MaxAttempts: attempts})
		f := s.form(s.get("confirm?do=cancel&id=1"), "Cancel", nil)
		returning(failure)(s)
		require.NoError(t, s.Q.Retry(t.Context(), id))
		require.Contains(t, s.send(f).heading(), "the job has changed")
		require.Equal(t, rebase.StatusPending, s.status(id))
	}
}

func TestTheTimeOfAPageIsChecked(t *testing.T) {
	t.Parallel()
	s := newSite(t, ann())
	require.Contains(t, s.do(httptest.NewRequest(http.MethodPost, prefix+"?do=pause&task=a", nil)).text(), `shown: "" is not a time`)
	require.Contains(t, s.post("?do=pause&task=a", url.Values{"shown": {"noon"}}).text(), `shown: "noon" is not a time`)
	require.Contains(t, s.post("?do=pause&task=a", url.Values{"shown": {"2020-01-01T00:00:00Z"}}).text(), "more than a week old")
	require.Zero(t, harness.Ask[int](s.Rig, `select count(*) from rebase.paused`))
}

func TestAJobThatKeepsRunningCanBeRepairedFromAPageThatIsSecondsOld(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	runs := all(executing(`update rebase.jobs set run_at = now() where id = 1`), returning(rebase.Snooze(time.Hour)))
	for name, c := range map[string]formCase{
		"signal": {page: "job?id=1", button: "Send the signal", typed: url.Values{"signal": {"go"}, "value": {"1"}}},
		"mark":   {page: "confirm?do=mark&id=1", button: "Mark as succeeded"},
		"edit":   {page: "edit?id=1", button: "Save", typed: url.Values{"payload": {"7"}}},
		"copy":   {page: "copy?id=1", button: "Enqueue", typed: url.Values{"payload": {"1"}}},
	} {
		for _, wasDead := range []bool{false, true} {
			t.Run(name+map[bool]string{true: " of a dead letter that a colleague has retried"}[wasDead], func(t *testing.T) {
				t.Parallel()
				s := newSite(t, ann())
				s.Enqueue("a", nil)
				s.Once("a", nil, func(ctx context.Context, job *rebase.Job) error {
					_, _ = rebase.Step(ctx, job, "charge", func(context.Context) (int, error) { return 1, nil })
					if wasDead {
						return rebase.Permanent(harness.ErrBoom)
					}
					return rebase.Snooze(time.Hour)
				})
				f := s.form(s.get(c.page), c.button, c.typed)
				if wasDead {
					require.NoError(t, s.Q.Retry(t.Context(), 1))
				}
				runs(s)
				a := s.send(f)
				require.Equal(t, wasDead, a.code == http.StatusConflict, a.text())
				require.Equal(t, wasDead, len(s.Log.Matching("an operator acted")) == 0)
			})
		}
	}
}

func TestARedriveRunsNoSuccessAgain(t *testing.T) {
	t.Parallel()
	s := newSite(t, ann())
	formCases()["run a success again"].prepare(s)
	require.Equal(t, "Nothing was changed: the job is succeeded", s.post("confirm?do=redrive&id=1", nil).heading())
	require.Contains(t, s.post("confirm?do=retry&id=1", nil).text(), "1 job was made pending again.")
}

func TestADifferentCopyIsNoSecondPress(t *testing.T) {
	t.Parallel()
	s := newSite(t, ann())
	s.Enqueue("a", nil)
	page := s.get("copy?id=1")
	for _, payload := range []string{"1", "2"} {
		require.Contains(t, s.send(s.form(page, "Enqueue", url.Values{"payload": {payload}})).text(), "The copy was enqueued.")
	}
	require.Equal(t, 3, s.Count("true"))
}

func TestOnlyTheSameEditIsReportedAsSaved(t *testing.T) {
	t.Parallel()
	s := newSite(t, ann())
	s.Enqueue("a", nil)
	page := s.get("edit?id=1")
	save := func(payload string) answer { return s.send(s.form(page, "Save", url.Values{"payload": {payload}})) }
	for range 2 {
		require.Contains(t, save("1").text(), "The job was edited.")
	}
	require.Len(t, s.Job(1).History, 1)
	require.Regexp(t, `(?s)the job has changed.*>2</textarea>`, save("2").body)
	for _, typed := range []url.Values{{"start": {"in 1h"}}, {"forget": {"charge"}}} {
		typed.Set("payload", "1")
		require.Contains(t, s.send(s.form(page, "Save", typed)).text(), "the job has changed", typed)
	}
}
