package dashboard_test

import (
	"context"
	"encoding/json"
	"fmt"
	"html"
	"net/url"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
)

// Each case has a task of its own, with two jobs that are older than the preview. One enters the filter before the
// preview, and the other one after it. A preview of very many jobs has no field "counted".
func TestAnActionLeavesAJobThatHasEnteredItsFilterSinceThePreview(t *testing.T) {
	t.Parallel()
	s := newSite(t, ann())
	set := func(assignments string) func(int64) {
		return func(id int64) { s.Exec(`update rebase.jobs set `+assignments+` where id = $1`, id) }
	}
	edit := func(e rebase.Edit) func(int64) {
		return func(id int64) { require.NoError(t, s.Q.Edit(t.Context(), id, e)) }
	}
	fails := set(`attempts = 1, runs = 1, last_error = 'boom', run_at = now() + interval '1 h', updated_at = now(),
		history = '[{"attempt": 1, "run": 1, "outcome": "failed", "error": "boom"}]'`)
	succeeds := set(`status = 'succeeded', finished_at = now(), updated_at = now()`)
	dies := set(`status = 'failed', dead = true, finished_at = now(), updated_at = now()`)
	for i, c := range []struct {
		do, button, of, start string
		enter                 func(int64)
	}{
		{"delete", "Delete", "error=boom", "now()", fails},
		{"cancel", "Cancel", "status=pending&state=retrying", "now()", fails},
		{"cancel", "Cancel", "status=pending&state=scheduled", "now()", fails},
		{"cancel", "Cancel", "status=pending&state=ready", "now() + interval '1 h'", set(`run_at = now()`)},
		{"cancel", "Cancel", "waits=retry", "now()", fails},
		{"run", "Run now", "", "now()", fails},
		{"delete", "Delete", "status=succeeded", "now()", succeeds},
		{"delete", "Delete", "ended-after=1h", "now()", succeeds},
		{"delete", "Delete", "ended-before=2100-01-01", "now()", succeeds},
		{"redrive", "Redrive", "", "now()", dies},
		{"cancel", "Cancel", "lane=slow", "now()", edit(rebase.Edit{Lane: new("slow")})},
		{"delete", "Delete", "payload=4711", "now()", edit(rebase.Edit{Payload: json.RawMessage(`4711`)})},
	} {
		for _, withIDs := range []bool{true, false} {
			task := fmt.Sprint("t", i, withIDs)
			early, late := s.Enqueue(task, nil), s.Enqueue(task, nil)
			s.Exec(`update rebase.jobs set run_at = `+c.start+` where task = $1`, task)
			c.enter(early)
			f := s.form(s.get("confirm?do="+c.do+"&of="+url.QueryEscape("task="+task+"&"+c.of)), c.button, nil)
			if !withIDs {
				f.values.Del("counted")
			}
			c.enter(late)
			row := func() []string {
				return harness.List[string](s.Rig, `select j::text from rebase.jobs j where id = $1`, late)
			}
			before := row()
			text := s.send(f).text()
			require.Equal(t, before, row(), "%s %s, with ids: %t", c.do, c.of, withIDs)
			require.Contains(t, text, "1 job was ", c.of)
			require.Contains(t, text, "The action left 1 job that had changed or arrived since the preview.", c.of)
		}
	}
}

func TestJobsThatRetryAfterThePreviewCanStillBeCancelled(t *testing.T) {
	t.Parallel()
	s := newSite(t, ann())
	for task, c := range map[string]struct {
		of      string
		withIDs bool
	}{"a": {"", true}, "b": {"", false}, "c": {"&error=boom", true}, "d": {"&lane=x", false}} {
		s.EnqueueMany(task, 2, &rebase.EnqueueOptions{Lane: "x"})
		fail := func() {
			s.Exec(`update rebase.jobs set attempts = attempts + 1, runs = runs + 1, last_error = 'boom', updated_at = now() where task = $1`, task)
		}
		fail()
		f := s.form(s.get("confirm?do=cancel&of="+url.QueryEscape("task="+task+c.of)), "Cancel 2 jobs", nil)
		if !c.withIDs {
			f.values.Del("counted")
		}
		fail()
		require.Contains(t, s.send(f).body, `"is succeeded">2 jobs were cancelled.`, task)
	}
}

func TestAllMatchingJobsOfAKeyAreThoseThatItsListShows(t *testing.T) {
	t.Parallel()
	s := newSite(t, ann())
	s.versions(rebase.StatusSucceeded, rebase.StatusFailed)
	s.Enqueue("a", harness.Keyed("k"))
	list := s.get("jobs?key=k")
	require.Equal(t, "1 job with the key k", list.heading())
	fields := url.Values{"do": {"delete"}, "which": {"all"}}
	for _, field := range hiddenFields.FindAllStringSubmatch(list.body, -1) {
		fields.Set(field[1], html.UnescapeString(field[2]))
	}
	require.Equal(t, "Delete job 3 of a?", s.get("confirm?"+fields.Encode()).heading())
}

func TestThePreviewOfRunNowCountsOnlyTheJobsThatItChanges(t *testing.T) {
	t.Parallel()
	s := newSite(t, ann())
	s.EnqueueMany("a", 3, nil)
	s.EnqueueMany("a", 2, &rebase.EnqueueOptions{Sequence: "s"})
	s.EnqueueMany("a", 2, &rebase.EnqueueOptions{Delay: time.Hour})
	page := s.get("confirm?do=run&of=task%3Da")
	require.Equal(t, "Run now 2 pending jobs of a?", page.heading())
	require.Contains(t, s.send(s.form(page, "Run now 2 jobs", nil)).text(), "2 jobs were made due.")
}

// A cancellation still applies after further runs, and a retry leaves no entry in the history.
func TestAnActionOnTickedJobsLeavesOneThatItsPreviewHasNotCounted(t *testing.T) {
	t.Parallel()
	s := newSite(t, ann())
	s.EnqueueMany("a", 2, nil)
	dead := s.dead("a", "boom", 1)[0]
	f := s.form(s.get("confirm?do=cancel&id=1&id=2&id=3"), "Cancel 2 jobs", nil)
	require.NoError(t, s.Q.Retry(t.Context(), dead))
	require.Contains(t, s.send(f).text(), "2 jobs were cancelled.")
	require.Equal(t, rebase.StatusPending, s.Status(dead))
}

func TestAnActionReportsAJobThatWasEnqueuedAfterThePreview(t *testing.T) {
	t.Parallel()
	s := newSite(t, ann())
	s.EnqueueMany("a", 2, nil)
	f := s.form(s.get("confirm?do=cancel&of=task%3Da"), "Cancel 2 jobs", nil)
	s.Enqueue("a", nil)
	require.Contains(t, s.send(f).text(), "2 jobs were cancelled. The action left 1 job that had changed or arrived")
}

// With the ids of its first jobs, the action would leave all others.
func TestAPreviewThatHasNotCountedAllJobsDoesNotLimitItsActionToThem(t *testing.T) {
	t.Parallel()
	s := newSite(t, ann())
	s.Exec(`insert into rebase.jobs (task, run_at) select 'a', now() + interval '1 h' from generate_series(0, $1)`, rebase.StatsCap)
	page := s.get("confirm?do=run&of=task%3Da")
	require.Contains(t, page.heading(), "5,000+")
	require.NotRegexp(t, `name="counted" value="\d`, page.body)
}

func TestTheButtonsOfAFindingSelectOnlyTheRetriesOfItsLane(t *testing.T) {
	t.Parallel()
	s := newSite(t, ann())
	harness.AvoidClockBoundary()
	s.EnqueueMany("a", 3, &rebase.EnqueueOptions{Lane: "acme"})
	s.Once("a", &rebase.WorkerOptions{Backoff: harness.At(time.Hour)}, func(context.Context, *rebase.Job) error { return harness.ErrBoom })
	s.Later("2 min")
	s.EnqueueMany("a", 6, nil)
	s.Once("a", nil, harness.Succeed)
	s.serve("a")
	page := s.get("")
	const retries = "lane=acme&task=a&waits=retry"
	require.Equal(t, []string{"confirm?do=run&of=" + url.QueryEscape(retries)}, page.links("do=run"), page.text())
	require.Contains(t, page.links("jobs?"), "jobs?lane=acme&status=pending&task=a&waits=retry")
}
