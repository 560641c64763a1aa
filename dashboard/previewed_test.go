package dashboard_test

import (
	"context"
	"encoding/json"
	"fmt"
	"html"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/dashboard"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// Each case has a task of its own, with two jobs that are older than the preview. One enters the filter before the
// preview, and the other one after it.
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
		task := fmt.Sprint("t", i)
		early, late := s.Enqueue(task, nil), s.Enqueue(task, nil)
		s.Exec(`update rebase.jobs set run_at = `+c.start+` where task = $1`, task)
		c.enter(early)
		f := s.form(s.get("confirm?do="+c.do+"&of="+url.QueryEscape("task="+task+"&"+c.of)), c.button, nil)
		c.enter(late)
		row := func() []string {
			return harness.List[string](s.Rig, `select j::text from rebase.jobs j where id = $1`, late)
		}
		before := row()
		text := s.send(f).text()
		require.Equal(t, before, row(), "%s %s", c.do, c.of)
		require.Contains(t, text, "1 job was ", c.of)
		require.Contains(t, text, "The filter also selects 1 job that the preview had not counted.", c.of)
	}
}

func TestJobsThatStartOrFailAfterThePreviewAreStillCancelled(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := newSite(t, ann())
	for i, of := range []string{"", "error=boom", "status=pending", "status=pending&state=retrying", "status=pending&state=scheduled", "waits=retry"} {
		task := fmt.Sprint("t", i)
		ids := s.EnqueueMany(task, 2, nil)
		s.Once(task, &rebase.WorkerOptions{Backoff: harness.At(time.Hour)}, func(context.Context, *rebase.Job) error { return harness.ErrBoom })
		preview := s.get("confirm?do=cancel&of=" + url.QueryEscape("task="+task+"&"+of))
		require.Contains(t, preview.text(), "also cancels those of the jobs that start or fail before you confirm")
		s.Claimed(ids[0])
		s.Exec(`update rebase.jobs set attempts = 2, runs = 2, run_at = now(), updated_at = now() where id = $1`, ids[1])
		require.Contains(t, s.send(s.form(preview, "Cancel 2 jobs", nil)).body, `"is succeeded">2 jobs were cancelled.`, of)
	}
}

func TestTheResultAccountsForEachCountedJob(t *testing.T) {
	t.Parallel()
	s := newSite(t, ann())
	ids := s.EnqueueMany("a", 6, &rebase.EnqueueOptions{Lane: "x"})
	f := s.form(s.get("confirm?do=cancel&of=lane%3Dx"), "Cancel 6 jobs", nil)
	s.Ended(ids[0], rebase.StatusSucceeded)
	require.NoError(t, s.Q.Edit(t.Context(), ids[1], rebase.Edit{Lane: new("y")}))
	s.Hold(ids[2])
	page := s.send(f)
	require.Contains(t, page.body, `"is watch">3 jobs were cancelled.`)
	require.Contains(t, page.text(), "The action left 1 job that had ended, or no longer matched the filter. The action left out 1 job that had changed since you opened the page. Another session has locked 1 job")
}

func TestAnActionOnAFilterNeedsTheIDsOfItsPreview(t *testing.T) {
	t.Parallel()
	s := newSite(t, ann())
	id := s.Enqueue("a", nil)
	require.Contains(t, s.post("confirm?do=cancel&of=task%3Da", url.Values{}).text(), "Open the preview again")
	require.Equal(t, rebase.StatusPending, s.Status(id))
}

func TestThePreviewOfDeleteDoesNotCountChildrenThatTheirParentNeeds(t *testing.T) {
	t.Parallel()
	s := newSite(t, ann())
	parent := s.Enqueue("report", harness.Above(slices.Repeat([]rebase.Item{{Task: "part"}}, 6)...))
	s.EnqueueMany("part", 2, nil)
	s.Once("part", nil, harness.Succeed)
	preview := s.get("confirm?do=delete&of=" + url.QueryEscape("task=part&status=succeeded"))
	require.Equal(t, "Delete 2 succeeded jobs of part?", preview.heading())
	require.Contains(t, preview.text(), "leaves 6 jobs whose success a parent still needs")
	s.Ended(parent, rebase.StatusSucceeded)
	require.Contains(t, s.send(s.form(preview, "Delete 2 jobs", nil)).text(), "2 jobs were deleted.")
}

func TestARedriveLeavesAJobWhoseKeyBecomesFreeAfterThePreview(t *testing.T) {
	t.Parallel()
	s := newSite(t, ann())
	ids := s.dead("a", "x", 3)
	holder := s.Enqueue("a", harness.Keyed("a-1-0"))
	f := s.form(s.get("confirm?do=redrive&of=task%3Da"), "Redrive 2 jobs", nil)
	s.Ended(holder, rebase.StatusSucceeded)
	require.Contains(t, s.send(f).text(), "2 jobs were redriven.")
	require.Equal(t, rebase.StatusFailed, s.Status(ids[0]))
}

func TestTheOthersAreNotTheTriedJobsThatHaveFailedAgain(t *testing.T) {
	t.Parallel()
	s := newSite(t, ann())
	ids := strings.Trim(fmt.Sprint(s.dead("a", "timeout", 14)), "[]")
	s.send(s.form(s.get("confirm?do=redrive&from=dead&of="+url.QueryEscape("id="+ids)), "Only the first 10", nil))
	s.Once("a", nil, func(context.Context, *rebase.Job) error { return rebase.Permanent(harness.ErrBoom) })
	others := s.get(s.get(strings.TrimPrefix(s.last, prefix)).links("confirm?")[0])
	page := s.send(s.form(others, "Redrive 4 jobs", nil))
	require.Contains(t, page.text(), "4 jobs were redriven.")
	require.NotContains(t, page.text(), "Redrive the others")
}

func TestAListNamesItsIDsAndANewSearchDropsThem(t *testing.T) {
	t.Parallel()
	s := newSite(t, ann())
	s.dead("a", "boom", 2)
	list := s.send(s.form(s.get("confirm?do=redrive&of=id%3D1+2"), "Redrive 2 jobs", nil))
	require.Equal(t, "2 jobs among the ids 1 2, newest first", list.heading())
	require.NotContains(t, list.body, `type="hidden" name="id"`)
}

func TestTheHeadingOfAPreviewNamesItsFilter(t *testing.T) {
	t.Parallel()
	s := newSite(t, ann())
	s.EnqueueMany("a", 2, &rebase.EnqueueOptions{Lane: "x"})
	s.Exec(`update rebase.jobs set attempts = 1, last_error = 'boom'`)
	for of, want := range map[string]string{
		"task=a&lane=x&error=boom&status=pending": "Cancel 2 pending jobs of a in lane x whose error contains boom?",
		"status=pending&state=retrying":           "Cancel 2 retrying jobs?",
	} {
		require.Equal(t, want, s.get("confirm?do=cancel&of="+url.QueryEscape(of)).heading())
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
	require.Contains(t, s.send(f).text(), "2 jobs were cancelled. The filter also selects 1 job")
}

func TestThePreviewOfALongerListOffersItsFirstJobsUnlessTheyKeepAnOrder(t *testing.T) {
	t.Parallel()
	opts := ann()
	s := newSite(t, opts)
	s.Handler = mounted(dashboard.NewCounting(s.Q, opts, 3))
	s.EnqueueMany("plain", 5, nil)
	s.EnqueueMany("exact", 3, &rebase.EnqueueOptions{Sequence: "e"})
	s.EnqueueMany("linked", 4, &rebase.EnqueueOptions{Sequence: "s"})
	s.dead("keyed", "boom", 4)

	preview := s.get("confirm?do=cancel&of=task%3Dplain")
	require.Equal(t, "Cancel the first 3 unfinished jobs of plain?", preview.heading())
	require.Contains(t, s.send(s.form(preview, "Cancel 3 jobs", nil)).text(), "3 jobs were cancelled. The filter also selects 2 jobs")
	require.Equal(t, "Cancel 3 unfinished jobs of exact?", s.get("confirm?do=cancel&of=task%3Dexact").heading())
	for do, task := range map[string]string{"cancel": "linked", "delete": "linked", "redrive": "keyed"} {
		preview := s.get("confirm?do=" + do + "&of=task%3D" + task)
		require.Contains(t, preview.heading(), "There are too many", do)
		require.Contains(t, preview.text(), "rebase "+do+` \ --task `+task)
		require.NotContains(t, preview.body, `method="post"`, do)
	}
}

func TestTheButtonsOfAFindingSelectOnlyTheRetriesOfItsLane(t *testing.T) {
	pgtest.InCheck(t)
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
	require.Equal(t, []string{"confirm?do=run&of=" + url.QueryEscape(retries) + "&from=overview&list="}, page.links("do=run"), page.text())
	require.Contains(t, page.links("jobs?"), "jobs?lane=acme&status=pending&task=a&waits=retry")
}
