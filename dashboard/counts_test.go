package dashboard_test

// The numbers that pages take from Stats.

import (
	"context"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/display/selection"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// fillStates gives the tasks a and b each 4 ready, 3 scheduled and 2 running jobs, of which one has not started. One
// ready job waits for a retry. Task a has 1 dead letter, and b has 5.
func fillStates(r *harness.Rig) {
	for task, dead := range map[string]int{"a": 1, "b": 5} {
		ids := r.EnqueueMany(task, 6+dead, nil)
		r.EnqueueMany(task, 3, &rebase.EnqueueOptions{Delay: time.Hour})
		r.Claimed(ids[0])
		r.Claimed(ids[1])
		r.Exec(`update rebase.jobs set started_at = null where id = $1`, ids[1])
		r.Exec(`update rebase.jobs set attempts = 1, runs = 1, last_error = 'boom' where id = $1`, ids[2])
		for _, id := range ids[6:] {
			r.Ended(id, rebase.StatusFailed)
		}
	}
}

func TestTheTabsCountTheJobsOfOneTaskOrOfAll(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := newSite(t, ann())
	fillStates(s.Rig)
	for page, tabs := range map[string]string{
		"jobs":        "ready 8 retrying 2 scheduled 6 running 4 failed 6",
		"jobs?task=b": "ready 4 retrying 1 scheduled 3 running 2 failed 5",
		"jobs?task=c": "ready 0 retrying 0 scheduled 0 running 0 failed 0",
	} {
		require.Contains(t, s.get(page).text(), tabs)
	}
}

func TestThePageForAnOutageHasTheLastCounts(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := newSite(t, ann())
	fillStates(s.Rig)
	s.get("")
	gone, cancel := context.WithCancel(t.Context())
	cancel()
	require.Contains(t, s.do(httptest.NewRequestWithContext(gone, http.MethodGet, prefix, nil)).text(), "Ready8 jobs Running4 jobs Dead letters6")
}

func TestTheRowOfANodeCountsEachState(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	n := newNodes(t, "eu")
	r := harness.NewRigOn(t, n[0].Pool)
	fillStates(r)
	r.Ended(r.Enqueue("a", nil), rebase.StatusFailed)
	clusterSite(t, nil, n...).nodesPage(" 8 4 6 7 0")
}

func TestTheRetriesOfALargeBacklogAreAMinimum(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := newSite(t, ann())
	s.serve("a", "b")
	s.Exec(`insert into rebase.jobs (task, attempts, runs, last_error, run_at)
		select case when i = 0 then 'b' else 'a' end, 1, 1, 'boom', now() + interval '1 hour' from generate_series(0, $1::int) i`, 2*rebase.StatsCap+10)
	for page, count := range map[string]string{
		"jobs":        `retrying [\d,]+\+ scheduled`,
		"jobs?task=b": `retrying 1 scheduled`,
		"":            `[\d,]+\+ retrying`,
		"task?task=a": `a has [\d,]+\+ jobs that failed and will run again.*Retrying[\d,]+\+`,
	} {
		require.Regexp(t, count, s.get(page).text(), page)
	}
}

func TestTheDeadLettersOfATaskAreAMinimumOnlyIfStatsFails(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := newSite(t, ann())
	s.Exec(`insert into rebase.jobs (task, status, dead, finished_at, last_error)
		select 'a', 'failed', true, now(), 'boom' from generate_series(1, $1::int)`, selection.MaxGrouped)
	require.Contains(t, s.get("dead?task=a").heading(), "2,000 jobs of a")
	s.Exec(`alter table rebase.paused rename to gone`)
	require.Contains(t, s.get("dead?task=a").heading(), "2,000+ jobs of a")
	require.Contains(t, s.get("dead").heading(), "2,000 jobs")
}

func TestThePageOfATaskHasTheFactsOfItsBacklog(t *testing.T) {
	t.Parallel()
	s := newSite(t, ann())
	s.serve("import")
	s.Flood("import", 600, 20)
	require.Contains(t, s.get("task?task=import").text(), "Ready jobs: 600. The oldest has waited for 40 min. 20 jobs ended in the last minute.")
}
