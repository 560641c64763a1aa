package dashboard_test

// The buttons for one lane change only its pause or its hold.

import (
	"maps"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func TestTheButtonsOfALaneKeepAConcurrentChangeOfItsLimits(t *testing.T) {
	t.Parallel()
	s := newSite(t, ann())
	s.Exec(`insert into rebase.limits (task, lane, slots, reason, held_until) values ('a', 'acme', 1, 'slow', now() + interval '1 hour')`)
	for _, c := range []struct{ do, want string }{
		{"pause-lane", "2, paused, held, paused by ann; slow"},
		{"resume-lane", "3, held, slow"},
		{"end-hold", "4, slow"},
	} {
		tx := s.Begin(pgx.TxOptions{})
		_, err := tx.Exec(t.Context(), `update rebase.limits set slots = slots + 1`)
		require.NoError(t, err)
		status := make(chan int, 1)
		go func() {
			w := httptest.NewRecorder()
			s.ServeHTTP(w, harness.Press(t.Context(), prefix+"?task=a&lane=acme&do="+c.do, nil))
			status <- w.Code
		}()
		s.LockWaits(1)
		require.NoError(t, tx.Commit(t.Context()))
		require.Equal(t, http.StatusSeeOther, harness.Await(t, status))
		require.Equal(t, c.want, harness.Ask[string](s.Rig, `
			select concat_ws(', ', slots, case when paused then 'paused' end, case when held_until > now() then 'held' end, reason)
			from rebase.limits`))
	}
}

func TestResumingALaneWithoutOtherLimitsKeepsItsHold(t *testing.T) {
	t.Parallel()
	s := newSite(t, ann())
	s.Exec(`insert into rebase.limits (task, lane, paused, reason, held_until) values ('a', 'acme', true, 'unpaid', now() + interval '1 hour')`)
	s.post("?do=resume-lane&task=a&lane=acme", nil)
	require.Equal(t, []bool{true}, harness.List[bool](s.Rig, `select not paused and reason is null and held_until > now() from rebase.limits`))
}

func TestTheLogNamesTheTaskAndTheLaneOfAnAction(t *testing.T) {
	t.Parallel()
	s := newSite(t, ann())
	s.post("task?do=pause-lane&task=a&lane=acme", nil)
	require.Len(t, s.Log.Matching("an operator acted", "task=a", "lane=acme"), 1)
}

// storedLimits describes each row of the limits.
func (s *site) storedLimits() []string {
	return harness.List[string](s.Rig, `
		select concat_ws(', ', quote_literal(lane), slots, case when paused then 'paused' end, reason) from rebase.limits
		where lane <> '' order by lane`)
}

func TestAFormThatWasOpenedBeforeAPauseKeepsThePauseAndTheReason(t *testing.T) {
	t.Parallel()
	s := newSite(t, ann())
	s.Exec(`insert into rebase.limits (task, lane, slots, reason) values ('a', 'acme', 1, 'their plan')`)
	form := s.get("task?task=a&lane=acme")
	s.post("task?do=pause-lane&task=a", url.Values{"lane": {"acme"}})
	page := s.setLimits(form, url.Values{"slots": {"2"}})
	require.Equal(t, []string{"'acme', 2, paused, paused by ann; their plan"}, s.storedLimits())
	require.Contains(t, page.body, "do=resume-lane&amp;lane=acme")
	s.post("task?task=a&do=limits&remove=1&lane=acme", nil)
	require.Equal(t, []string{"'acme', paused, paused by ann"}, s.storedLimits())
}

func TestALimitAppliesToTheLaneThatItsFormShows(t *testing.T) {
	t.Parallel()
	s := newSite(t, ann())
	s.Enqueue("a", nil)
	page := s.get("task?task=a")
	require.Equal(t, 1, strings.Count(page.body, `<input name="lane"`))
	form := page.form("do=limits")
	require.True(t, form.Has("lane"), "the field belongs to the form that sets the limits")
	form.Set("lane", "acme")
	form.Set("slots", "1")
	s.post("task?task=a&do=limits", form)
	require.Equal(t, []string{"'acme', 1, set by ann"}, s.storedLimits())
}

func TestALaneWithBlanksAroundItIsRefusedUnlessItExists(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := newSite(t, ann())
	s.Enqueue("a", &rebase.EnqueueOptions{Lane: "acme"})
	s.Enqueue("a", &rebase.EnqueueOptions{Lane: "padded "})
	for _, do := range []string{"limits", "pause-lane"} {
		for _, lane := range []string{" acme", "acme\u00a0", " "} {
			refusal := s.post("task?task=a&do="+do, url.Values{"lane": {lane}, "slots": {"1"}})
			require.Equal(t, http.StatusBadRequest, refusal.code, "%s %q", do, lane)
			require.Contains(t, refusal.text(), "begins or ends with a blank")
		}
		s.post("task?task=a&do="+do, url.Values{"lane": {"padded "}, "slots": {"1"}})
	}
	require.Equal(t, []string{"'padded ', 1, paused, paused by ann; set by ann"}, s.storedLimits())

	s.Exec(`delete from rebase.jobs`) // its limits alone let the operator resume the lane
	s.post("task?task=a&do=resume-lane", url.Values{"lane": {"padded "}})
	require.Equal(t, []string{"'padded ', 1, set by ann"}, s.storedLimits())
}

func TestAChangeOfLimitsIsConfirmed(t *testing.T) {
	t.Parallel()
	s := newSite(t, ann())
	s.Enqueue("a", nil)
	page := s.get("task?task=a")
	for _, c := range [][2]string{{"Set", "The limits were saved."}, {"Remove", "The limit was removed."}} {
		page = s.send(s.form(page, c[0], url.Values{"slots": {"2"}}))
		require.Contains(t, page.text(), c[1])
	}
}

func TestTheHeadingOfATaskNamesItsLimit(t *testing.T) {
	t.Parallel()
	s := newSite(t, ann())
	s.serve("a")
	s.Enqueue("a", nil)
	require.NoError(t, s.Q.SetLimits(t.Context(), rebase.Limits{Task: "a", Lane: "acme", Slots: 1}))
	require.NotContains(t, s.get("task?task=a").heading(), "limit")
	require.NoError(t, s.Q.SetLimits(t.Context(), rebase.Limits{Task: "a", Slots: 2, Rate: rebase.Rate{Jobs: 9}}))
	require.Contains(t, s.get("task?task=a").heading(), "; its limit is 2 slots and 9 jobs per second")
}

func TestATaskWithoutAnyTraceHasNoPage(t *testing.T) {
	t.Parallel()
	s := newSite(t, ann())
	s.Ended(s.Enqueue("ended", nil), rebase.StatusSucceeded)
	s.serve("served")
	require.NoError(t, s.Q.PauseTask(t.Context(), "paused"))
	require.NoError(t, s.Q.SetLimits(t.Context(), rebase.Limits{Task: "limited", Slots: 1}))
	for _, task := range []string{"ended", "served", "paused", "limited"} {
		require.Equal(t, http.StatusOK, s.get("task?task="+task).code, task)
	}
	require.Contains(t, s.post("task?task=limited&do=limits&remove=1", nil).text(), "The limit was removed.")
	for _, task := range []string{"limited", "mistyped", ""} {
		require.Equal(t, http.StatusNotFound, s.get("task?task="+task).code, task)
	}
}

func TestTheFormRemovesOnlyALimitThatItHasShown(t *testing.T) {
	t.Parallel()
	s := newSite(t, ann())
	require.NoError(t, s.Q.SetLimits(t.Context(), rebase.Limits{Task: "a", Rate: rebase.Rate{Jobs: 99}}))
	require.NoError(t, s.Q.SetLimits(t.Context(), rebase.Limits{Task: "a", Lane: "acme", Rate: rebase.Rate{Jobs: 5, Burst: 3}}))
	stored := func() string {
		return harness.Ask[string](s.Rig, `select coalesce((select concat_ws(' ', slots, jobs, burst) from rebase.limits where lane = 'acme'), '')`)
	}
	refused := s.send(s.form(s.get("task?task=a"), "Set", url.Values{"lane": {"acme"}, "slots": {""}, "jobs": {""}}))
	require.Contains(t, refused.fault(), "enter a number of slots, or a rate")
	require.Equal(t, "5 3", stored())

	s.send(s.form(refused, "Set", url.Values{"lane": {"acme"}, "slots": {"2"}}))
	require.Equal(t, "2 5 3", stored(), "neither form has shown the lane's rate")

	s.setLimits(s.get("task?task=a&lane=acme"), url.Values{"jobs": {""}})
	require.Equal(t, "2", stored(), "the operator has emptied the rate")

	page := s.setLimits(s.get("task?task=a&lane=acme"), url.Values{"slots": {""}})
	require.Empty(t, stored())
	require.Contains(t, page.text(), "The limit was removed.")
}

func TestRemovingALimitKeepsAHold(t *testing.T) {
	t.Parallel()
	s := newSite(t, ann())
	s.Exec(`insert into rebase.limits (task, lane, slots, held_until) values ('a', 'acme', 1, now() + interval '1 hour')`)
	page := s.send(s.form(s.get("task?task=a"), "Remove", nil))
	require.True(t, harness.Ask[bool](s.Rig, `select slots is null and held_until > now() from rebase.limits`))
	require.NotContains(t, page.body, "Remove the limit")
	page = s.send(s.form(page, "Remove the hold", nil))
	require.Contains(t, page.text(), "The hold was removed.")
	require.Empty(t, s.storedLimits())
}

func TestThePauseOfALaneKeepsItsTypedReasonAndNeedsALane(t *testing.T) {
	t.Parallel()
	s := newSite(t, ann())
	s.Enqueue("a", nil)
	refused := s.send(s.form(s.get("task?task=a"), "Only pause the lane", url.Values{"reason": {"unpaid"}}))
	require.Contains(t, refused.fault(), "enter a lane")
	s.send(s.form(refused, "Only pause the lane", url.Values{"lane": {"acme"}, "reason": {"unpaid"}}))
	require.Equal(t, []string{"'acme', paused, paused by ann: unpaid"}, s.storedLimits())
}

func TestTheHeadingOfATaskNamesWhatStopsItsWaitingJobs(t *testing.T) {
	t.Parallel()
	s := newSite(t, ann())
	s.serve("a")
	s.Enqueue("a", &rebase.EnqueueOptions{Lane: "acme"})
	const later = `now() + interval '20 min 50 s'`
	for row, want := range map[string]string{
		`'', null, false, ` + later:     "; it is on hold for another 20 min",
		`'acme', null, false, ` + later: "; lane acme is on hold for another 20 min",
		`'acme', 1, true, null`:         "; lane acme is paused",
		`'acme', 1, false, null`:        "; the limit of lane acme is 1 slot",
		`'idle', null, true, null`:      "",
	} {
		s.Exec(`delete from rebase.limits; insert into rebase.limits (task, lane, slots, paused, held_until) values ('a', ` + row + `)`)
		require.Equal(t, "0 of 5 slots for a are busy, and 1 job waits"+want, s.get("task?task=a").heading())
	}
	s.Exec(`update rebase.limits set lane = 'acme'`)
	s.Exec(`update rebase.limits set paused = true`)
	opts := ann()
	opts.Redact = func(j *rebase.Job) { j.Lane = "" }
	require.Contains(t, siteOn(t, s.Rig, opts).get("task?task=a").heading(), "; lane (hidden) is paused")
}

func TestAnotherLimitFromTheSamePageIsAnotherAction(t *testing.T) {
	t.Parallel()
	s := newSite(t, ann())
	s.serve("a")
	shown := s.now()
	send := func(path, slots string) answer {
		values := shownAt(shown)
		values.Set("slots", slots)
		return s.post("task?task=a&do=limits&lane=acme"+path, values)
	}
	require.Contains(t, send("", "3").text(), "The limits were saved.")
	require.Contains(t, send("", "3").text(), "already pressed")
	require.Contains(t, send("", "4").text(), "the limits or the pause have changed since you opened the page")
}

// setLimits sends all fields of a page's form, as a browser does.
func (s *site) setLimits(page answer, changes url.Values) answer {
	s.t.Helper()
	fields := page.form("do=limits&lane-version")
	maps.Copy(fields, changes)
	return s.send(s.form(page, "Set", fields))
}

func TestTheFormOfLimitsChangesOnlyTheFieldsThatTheOperatorHasChanged(t *testing.T) {
	t.Parallel()
	s := newSite(t, ann())
	set := func(slots, jobs int, per time.Duration) {
		require.NoError(t, s.Q.SetLimits(t.Context(), rebase.Limits{Task: "a", Slots: slots, Rate: rebase.Rate{Jobs: jobs, Per: per}}))
	}
	for _, c := range []struct {
		colleague func()
		typed     url.Values
		want      string
		code      int
	}{
		{func() { set(2, 5, time.Minute) }, url.Values{"slots": {"3"}}, "3 5 00:01:00", http.StatusOK},
		{func() { set(9, 30, time.Minute) }, url.Values{"jobs": {"40"}}, "9 40 00:01:00", http.StatusOK},
		{func() { set(0, 0, 0) }, url.Values{"reason": {"slow"}}, "", http.StatusBadRequest},
		{func() { set(9, 30, time.Minute) }, url.Values{"slots": {"3"}}, "9 30 00:01:00", http.StatusConflict},
		{func() { set(2, 30, time.Second) }, url.Values{"jobs": {"40"}}, "2 30 00:00:01", http.StatusConflict},
		{func() { set(2, 5, time.Minute) }, url.Values{"jobs": {""}}, "2 5 00:01:00", http.StatusConflict},
	} {
		s.Enqueue("a", nil)
		set(2, 30, time.Minute)
		page := s.get("task?task=a")
		c.colleague()
		require.Equal(t, c.code, s.setLimits(page, c.typed).code, c.typed)
		require.Equal(t, c.want, harness.Ask[string](s.Rig, `select coalesce((select concat_ws(' ', slots, jobs, per) from rebase.limits), '')`), c.typed)
	}
}

func TestATypedLaneDoesNotGetTheUntouchedLimitsOfItsTask(t *testing.T) {
	t.Parallel()
	s := newSite(t, ann())
	require.NoError(t, s.Q.SetLimits(t.Context(), rebase.Limits{Task: "a", Slots: 4, Rate: rebase.Rate{Jobs: 100}}))
	require.NoError(t, s.Q.SetLimits(t.Context(), rebase.Limits{Task: "a", Lane: "acme", Slots: 6, Rate: rebase.Rate{Jobs: 50, Burst: 7}}))
	s.setLimits(s.get("task?task=a"), url.Values{"lane": {"acme"}, "slots": {"5"}})
	require.Equal(t, "5 50 7", harness.Ask[string](s.Rig, `select concat_ws(' ', slots, jobs, burst) from rebase.limits where lane = 'acme'`))
}

func TestThePauseOfALaneWithoutJobsWarnsOfItsName(t *testing.T) {
	t.Parallel()
	s := newSite(t, ann())
	s.Enqueue("a", &rebase.EnqueueOptions{Lane: "acme"})
	require.Equal(t, "The lane was paused.", s.post("task?do=pause-lane&task=a&lane=acme", nil).message())
	require.Equal(t, "The lane was paused, but it has no unfinished jobs, so check its name.", s.post("task?do=pause-lane&task=a&lane=acne", nil).message())
}

func TestTheFormCanChangeOnlyThePeriodOfARate(t *testing.T) {
	t.Parallel()
	s := newSite(t, ann())
	require.NoError(t, s.Q.SetLimits(t.Context(), rebase.Limits{Task: "a", Rate: rebase.Rate{Jobs: 100, Per: time.Minute}}))
	s.setLimits(s.get("task?task=a"), url.Values{"per": {"hour"}})
	require.Equal(t, time.Hour, harness.Ask[time.Duration](s.Rig, `select per from rebase.limits`))
}
