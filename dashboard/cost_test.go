package dashboard_test

// A page shows a bounded number of rows, and loads no payload that it does not show.

import (
	"net/http"
	"net/http/httptest"
	"net/url"
	"runtime"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// allocated returns the bytes that the process allocates during a request.
func (s *site) allocated(path string) uint64 {
	s.t.Helper()
	w := httptest.NewRecorder()
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	s.ServeHTTP(w, httptest.NewRequest(http.MethodGet, prefix+path, nil))
	runtime.ReadMemStats(&after)
	require.Equal(s.t, http.StatusOK, w.Code, path)
	return after.TotalAlloc - before.TotalAlloc
}

// The test is not parallel, because it counts the memory of the whole process.
func TestPagesDoNotLoadThePayloadsOfABacklog(t *testing.T) {
	pgtest.InCheck(t)
	pgtest.Alone(t)
	s := newSite(t, ann())
	s.Exec(`insert into rebase.jobs (task, payload) values ('video', to_jsonb(repeat('frame ', 17000) || 'end'))`)
	s.Exec(`insert into rebase.jobs (task, payload) select task, payload from rebase.jobs, generate_series(2, 1000)`) // compresses only once
	s.Exec(`insert into rebase.schedules (id, task, cron, zone, next_slot, next_run_at, payload)
		select 's' || i, 'video', '@yearly', 'UTC', t, t, j.payload
		from generate_series(1, 100) i, (select payload, now() + interval '1 day' as t from rebase.jobs limit 1) j`)
	s.Exec(`with job as (
		insert into rebase.jobs (task, status, finished_at, detailed) select 'cut', 'succeeded', now(), true from generate_series(1, 60) returning id)
		insert into rebase.details (id, result) select id, (select payload from rebase.jobs where task = 'video' limit 1) from job`)
	opts := ann()
	opts.Redact = func(j *rebase.Job) { j.Meta = nil }
	redacted := siteOn(t, s.Rig, opts)
	cancel := func(of string) string { return "confirm?do=cancel&of=" + url.QueryEscape(of) }
	s.get("jobs?status=running") // opens the connection
	for _, c := range []struct {
		site *site
		path string
		kB   uint64
	}{
		{s, "jobs?status=pending&state=retrying", 3000},
		{s, "jobs?status=pending&state=scheduled", 3000},
		{s, "jobs?status=pending&state=ready", 4000},
		{s, "jobs?status=pending&payload=end", 4000},
		{s, "jobs?status=succeeded", 4000},
		{s, cancel("task=video"), 5000},
		{s, cancel("status=pending&state=ready"), 8000},
		{s, "schedules", 5000},
		{s, "schedule?schedule=s99", 3000},
		{redacted, "jobs?status=pending&state=retrying", 3000},
		// Redact gets the whole jobs of the page, which have 5 MB. The race detector makes sync.Pool
		// drop buffers at random, so the driver may also allocate one for each row.
		{redacted, "jobs?status=pending&state=ready", 15_000},
		{redacted, cancel("status=pending&state=ready"), 8000},
	} {
		kB := c.site.allocated(c.path) / 1000
		t.Logf("%6d kB  %s", kB, c.path)
		if kB > c.kB {
			t.Errorf("%s allocates %d kB, want at most %d", c.path, kB, c.kB)
		}
	}
	require.Contains(t, s.get("jobs?status=pending&payload=end").text(), `…frame frame end"`)
}

func TestAnExcerptShowsTheTextAmongCharactersOfSeveralBytes(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := newSite(t, ann())
	long := strings.Repeat("ж", 1000)
	s.Exec(`insert into rebase.jobs (task, payload) values ('a', to_jsonb($1::text))`, strings.Repeat("€", 2000)+"x"+long+"!")
	require.Contains(t, s.get("jobs").text(), `"€€€`)
	require.Contains(t, s.get("jobs?payload="+url.QueryEscape("x"+long)).text(), "…€€€€xжжж")
}

func TestSchedulesHavePagesAndActionsReturnToThem(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := newSite(t, ann())
	s.Exec(`insert into rebase.schedules (id, task, cron, zone, next_slot, next_run_at)
		select 's&' || i, 'a', '@yearly', 'UTC', now() + interval '1 day', now() + interval '1 day' from generate_series(1001, 1403) i`)
	a := s.get("schedules")
	require.Len(t, a.links("schedule?"), 200)
	require.Contains(t, a.heading(), "200 schedules on this page")
	require.Equal(t, "Delete schedule s&1403?", s.get("schedules?delete=s%261403").heading())
	for _, next := range []string{"1201", "1401"} {
		a = s.get(a.links("schedules?first=s%26" + next)[0])
	}
	require.Len(t, a.links("schedule?"), 3)
	require.NotContains(t, a.text(), "Next page")
	for _, do := range []string{"Fire now", "Pause"} {
		require.Len(t, s.send(s.form(s.get("schedules?first=s%261401"), do, nil)).links("schedule?"), 3, do)
	}
	require.Len(t, s.send(s.form(s.get(a.links("delete=")[0]), "Delete", nil)).links("schedule?"), 2)
	require.Equal(t, "There are no more schedules", s.get("schedules?first=t").heading())
	require.Equal(t, http.StatusNotFound, s.get("schedule?schedule=s").code)

	ids := map[string]int{}
	for schedule, err := range s.Q.Schedules(t.Context()) {
		require.NoError(t, err)
		ids[schedule.ID]++
		require.Equal(t, 1, ids[schedule.ID])
	}
	require.Len(t, ids, 402)
}

func TestLongListsOfTopicsAndWorkersStateThatTheyAreCut(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := newSite(t, ann())
	s.Exec(`insert into rebase.subscriptions (topic, task) select 't' || i, 'a' from generate_series(1, 101) i`)
	s.Exec(`insert into rebase.workers (id, host, tasks, concurrency, lease, started_at, seen_at)
		select 'w' || i, 'host', '{b}', 1, '5 minutes', now(), now() from generate_series(1, 501) i`)
	a := s.get("task?task=a")
	require.Len(t, a.links("do=unsubscribe"), 100)
	require.Contains(t, a.text(), "These are the first 100 of 101.")
	require.Equal(t, "Of the first 500 workers, 500 are alive", s.get("workers").heading())
}
