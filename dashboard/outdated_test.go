package dashboard_test

// The limits of the rule that a button acts once, and only on the state of its page.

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
	"github.com/rebasejobs/rebase/internal/display/action"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/webhook"
)

// now returns the time of the database.
func (s *site) now() time.Time { return harness.Ask[time.Time](s.Rig, `select now()`) }

// shownAt returns the fields of a form whose page has the time.
func shownAt(at time.Time) url.Values {
	return url.Values{"shown": {at.UTC().Format(time.RFC3339Nano)}}
}

func TestTheHistoryOfAJobDecidesWhetherItsPageIsOutdated(t *testing.T) {
	t.Parallel()
	s := newSite(t, ann())
	shown := s.now().Add(-time.Hour)
	before, after := shown.Add(-time.Minute), shown.Add(time.Minute)
	type entries = []rebase.Attempt
	entry := func(outcome string, attempt int, at time.Time) rebase.Attempt {
		return rebase.Attempt{Outcome: outcome, Attempt: attempt, EndedAt: at}
	}
	for name, c := range map[string]struct {
		do       string
		updated  time.Time
		history  entries
		ended    bool
		outdated bool
	}{
		"changed at the time of the page":      {do: "run", updated: shown},
		"changed after the page":               {do: "run", updated: after, outdated: true},
		"edited at the time of the page":       {do: "cancel", updated: shown, history: entries{entry("edited", 1, shown)}},
		"edited since":                         {do: "cancel", updated: after, history: entries{entry("edited", 1, after)}, outdated: true},
		"restarted since":                      {do: "cancel", updated: after, history: entries{entry("restarted", 1, after)}, outdated: true},
		"marked since":                         {do: "cancel", updated: after, history: entries{entry("marked", 1, after)}, outdated: true},
		"cancelled since":                      {do: "cancel", updated: after, history: entries{entry("cancelled", 1, after)}, outdated: true},
		"succeeded since":                      {do: "cancel", updated: after, history: entries{entry("succeeded", 1, after)}, outdated: true},
		"failed since, with an attempt left":   {do: "cancel", updated: after, history: entries{entry("failed", 2, after)}},
		"postponed since, in its last attempt": {do: "cancel", updated: after, history: entries{entry("snoozed", 3, after)}},
		"retried after the page":               {do: "cancel", updated: after, history: entries{entry("dead", 1, before)}},
		"ended since, without an entry":        {do: "copy", updated: after, ended: true, outdated: true},
		"dead at the time of the page":         {do: "copy", updated: after, history: entries{entry("dead", 1, shown)}, outdated: true},
		"dead and edited before the page":      {do: "copy", updated: after, history: entries{entry("dead", 1, before), entry("edited", 1, before)}, outdated: true},
		"dead after an earlier failure":        {do: "copy", updated: after, history: entries{entry("failed", 1, before), entry("dead", 2, before)}, outdated: true},
		"repaired before the page":             {do: "copy", updated: after, history: entries{entry("dead", 1, before), entry("snoozed", 1, before)}},
	} {
		id := s.Enqueue("a", &rebase.EnqueueOptions{MaxAttempts: 3, Delay: time.Hour})
		if c.ended {
			s.Ended(id, rebase.StatusSucceeded)
		}
		history, err := json.Marshal(append(entries{}, c.history...))
		require.NoError(t, err)
		s.Exec(`update rebase.jobs set updated_at = $2, history = $3::text::jsonb where id = $1`, id, c.updated, string(history))
		values := shownAt(shown)
		values.Set("payload", "1")
		a := s.post(fmt.Sprintf("job?do=%s&id=%d", c.do, id), values)
		if c.outdated {
			require.Contains(t, a.text(), "the job has changed since you opened the page", name)
		} else {
			require.Equal(t, http.StatusOK, a.code, "%s: %s", name, a.text())
		}
	}
}

func TestOnlyTheEndOfItsOwnWaitOutdatesTheFormOfASignal(t *testing.T) {
	t.Parallel()
	shown := time.Unix(1000, 0)
	before, after := shown.Add(-time.Minute), shown.Add(time.Minute)
	type steps = []rebase.StepInfo
	step := func(kind rebase.StepKind, name string, state rebase.StepState, at time.Time, signals ...string) rebase.StepInfo {
		return rebase.StepInfo{Kind: kind, Name: name, State: state, At: at, Signals: signals}
	}
	received := step(rebase.KindAwait, "go", rebase.StepReceived, before)
	work := func(at time.Time) rebase.StepInfo { return step(rebase.KindStep, "work", rebase.StepDone, at) }
	for name, c := range map[string]struct {
		steps steps
		ended bool
	}{
		"the wait is the last step":                  {steps{received}, true},
		"the job has continued after the page":       {steps{received, work(after)}, true},
		"the job had continued before the page":      {steps{received, work(before), work(after)}, false},
		"the job continued at the page's time":       {steps{received, work(shown)}, false},
		"the page showed the second wait":            {steps{received, step(rebase.KindAwait, "go", rebase.StepOpen, before)}, false},
		"the second wait has also ended":             {steps{received, received}, true},
		"the wait for another signal has ended":      {steps{step(rebase.KindAwait, "stop", rebase.StepReceived, before)}, false},
		"a Select with the signal has ended":         {steps{step(rebase.KindSelect, "race", rebase.StepReceived, before, "stop", "go")}, true},
		"the wait has timed out":                     {steps{step(rebase.KindAwait, "go", rebase.StepTimedOut, before), work(after)}, true},
		"a child has ended a Select with the signal": {steps{step(rebase.KindSelect, "race", rebase.StepDone, before, "go")}, true},
		"the Sleep has ended":                        {steps{step(rebase.KindSleep, "go", rebase.StepDone, before)}, true},
		"the Sleep continues":                        {steps{step(rebase.KindSleep, "go", rebase.StepOpen, before)}, false},
		"a step with the signal's name has ended":    {steps{step(rebase.KindStep, "go", rebase.StepDone, before)}, false},
	} {
		x := &rebase.Explanation{Job: &rebase.Job{UpdatedAt: after}, Steps: c.steps}
		require.Equal(t, c.ended, action.AnsweredSince(x, "go", shown), name)
	}
}

func TestOnePageSendsSignalsWithDifferentNames(t *testing.T) {
	t.Parallel()
	s := newSite(t, ann())
	s.Enqueue("a", nil)
	send := func(shown time.Time, name string) string {
		values := shownAt(shown)
		values.Set("signal", name)
		values.Set("value", "null")
		return s.post("job?do=signal&id=1", values).text()
	}
	first := s.now()
	require.Contains(t, send(first, "go"), "The signal was sent.")
	require.Contains(t, send(first, "stop"), "The signal was sent.")
	require.Contains(t, send(s.now(), "go"), "The signal was sent.", "the new page has shown the first one")
}

func TestOnlyARefusalProvesThatAnActionHasChangedNothing(t *testing.T) {
	t.Parallel()
	for _, err := range []error{
		&rebase.PayloadError{}, &rebase.StateError{}, &rebase.KeyTakenError{}, &rebase.SchemaError{},
		rebase.ErrNotFound, webhook.ErrNotFound, harness.PgError("23514"),
	} {
		require.True(t, dashboard.ChangedNothing(fmt.Errorf("action: %w", err)), "%#v", err)
	}
	for _, err := range []error{nil, context.DeadlineExceeded, harness.PgError("57P01")} {
		require.False(t, dashboard.ChangedNothing(err), "%#v", err)
	}
}

// loseSQL creates the function of a trigger, which fails with the error of a lost connection.
const loseSQL = `create function lose() returns trigger language plpgsql as $$ begin raise connection_failure; end $$;`

func TestAnActionWithAnUnknownResultIsNotRepeated(t *testing.T) {
	t.Parallel()
	s := newSite(t, ann())
	s.Exec(loseSQL + `create trigger lose before insert on rebase.paused execute function lose()`)
	values := shownAt(s.now())
	require.Contains(t, s.post("?do=pause&task=a", values).heading(), "It is unknown whether")
	require.Contains(t, s.post("?do=pause&task=a", values).heading(), "already pressed")
}

func TestAnActionThatHasChangedOnlySomeJobsCanBeRepeated(t *testing.T) {
	t.Parallel()
	s := newSite(t, ann())
	s.Ended(s.Enqueue("a", nil), rebase.StatusFailed)
	s.Ended(s.Enqueue("a", nil), rebase.StatusCancelled) // a second transaction redrives it
	s.Exec(loseSQL + `create trigger lose before update on rebase.jobs for each row when (old.id = 2) execute function lose()`)
	f := s.form(s.get("confirm?do=redrive&id=1+2"), "Redrive 2 jobs", nil)
	require.Contains(t, s.send(f).heading(), "1 job changed")
	s.Exec(`drop trigger lose on rebase.jobs`)
	require.Contains(t, s.send(f).text(), "1 job was redriven.")
}

func TestAButtonThatHasOnlyAskedAsksAgain(t *testing.T) {
	t.Parallel()
	s := newSite(t, ann())
	s.versions(rebase.StatusFailed, rebase.StatusSucceeded)
	f := s.form(s.get("job?id=1"), "Run again", nil)
	for range 2 {
		require.Equal(t, "Run again job 1 of a?", s.send(f).heading())
	}
}

func TestARepeatedRefusalKeepsItsReason(t *testing.T) {
	t.Parallel()
	s := newSite(t, ann())
	s.dead("a", "boom", 2)
	changed, deleted := s.form(s.get("job?id=1"), "Run again", nil), s.form(s.get("job?id=2"), "Run again", nil)
	require.NoError(t, s.Q.Retry(t.Context(), 1))
	s.Exec(`delete from rebase.jobs where id = 2`)
	for range 2 {
		a := s.send(changed)
		require.Equal(t, "Nothing was changed: the job has changed since you opened the page", a.heading())
		require.Contains(t, a.text(), "Check the present state before you repeat the action.")
		require.Equal(t, "It does not exist", s.send(deleted).heading())
	}
	require.Len(t, s.Log.Matching("an action failed", "job_id=2"), 2)
}

func TestAFailedActionDoesNotUndoTheLaterPressOfAColleague(t *testing.T) {
	t.Parallel()
	s, undoing := siteBefore(t, "update rebase.button_presses p set pressed_at")
	const fire = "schedules?do=fire&schedule=s"
	var colleague url.Values
	undoing.call.Store(new(func(context.Context) {
		undoing.call.Store(nil)
		formCases()["fire a schedule"].prepare(s)
		colleague = shownAt(s.now())
		require.Equal(t, http.StatusOK, s.post(fire, colleague).code)
	}))
	require.Equal(t, http.StatusNotFound, s.post(fire, shownAt(s.now())).code)
	require.Contains(t, s.post(fire, colleague).text(), "already pressed")
}

func TestAButtonActsOnceAfterTheClockWasSetBack(t *testing.T) {
	t.Parallel()
	s := newSite(t, ann())
	const pause = "?do=pause&task=a"
	shown := s.now().Add(time.Hour)
	require.Equal(t, http.StatusOK, s.post(pause, shownAt(shown)).code)
	require.Contains(t, s.post(pause, shownAt(shown)).text(), "This button was already pressed, so nothing more was changed")
	require.Equal(t, http.StatusOK, s.post(pause, shownAt(shown.Add(time.Microsecond))).code, "the next page")
}

func TestAPageExpiresAfterAWeekAndKeepsTheOperatorsText(t *testing.T) {
	t.Parallel()
	s := newSite(t, ann())
	s.Enqueue("a", nil)
	copyAfter := func(age time.Duration) answer {
		values := shownAt(s.now().Add(-age))
		values.Set("payload", "4711")
		return s.post("copy?do=copy&id=1", values)
	}
	const week = 7 * 24 * time.Hour
	expired := copyAfter(week + time.Hour)
	require.Contains(t, expired.text(), "the page is more than a week old. Open it again")
	require.Contains(t, expired.body, ">4711</textarea>")
	require.Contains(t, copyAfter(week-time.Hour).text(), "The copy was enqueued.")
}

func TestTheFormOfACopyReturnsAfterAMistakeButNotAfterADoubleClick(t *testing.T) {
	t.Parallel()
	s := newSite(t, ann())
	s.Enqueue("a", nil)
	page := s.get("copy?id=1")
	require.Contains(t, s.send(s.form(page, "Enqueue", url.Values{"payload": {"[4711"}})).body, ">[4711</textarea>")
	f := s.form(page, "Enqueue", url.Values{"payload": {"1"}})
	s.send(f)
	require.NotContains(t, s.send(f).body, "<textarea")
}

func TestAnOutdatedEditKeepsEachField(t *testing.T) {
	t.Parallel()
	s := newSite(t, ann())
	formCases()["forget a step"].prepare(s)
	f := s.form(s.get("edit?id=1"), "Save", url.Values{"forget": {"charge"}, "start": {"in 7d"}, "lane": {"slow"}})
	require.NoError(t, s.Q.Retry(t.Context(), 1))
	again := s.send(f)
	require.Contains(t, again.text(), "the job has changed since you opened the page. Check")
	for _, field := range []string{`value="charge" checked`, `name="start" value="in 7d"`, `name="lane" value="slow"`} {
		require.Contains(t, again.body, field)
	}
}

func TestAnActionOnTwoRowsWarnsThatItHasLeftOutOne(t *testing.T) {
	t.Parallel()
	s := newSite(t, ann())
	s.dead("a", "boom", 2)
	f := s.form(s.get("confirm?do=delete&id=1+2"), "Delete 2 jobs", nil)
	require.NoError(t, s.Q.Retry(t.Context(), 1))
	require.Contains(t, s.send(f).body, `"is watch">1 job was deleted. The action left out 1 job`)
}
