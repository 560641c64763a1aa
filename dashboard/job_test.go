package dashboard_test

// The page of a job: its headline, its silent worker, and its history.

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func TestThePageOfAJobShowsTheSilenceOfItsWorker(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := newSite(t, ann())
	s.serve("a")
	id := s.Enqueue("a", nil)
	s.Claimed(id)
	s.Exec(`insert into rebase.workers (id, host, tasks, concurrency, lease, seen_at) values ('other', 'h', '{a}', 1, '5 min', now() - interval '2 min')`)
	s.Claimed(s.Enqueue("a", nil))
	s.Exec(`update rebase.claims set worker = 'other' where not $1 = any(ids)`, id)
	require.Empty(t, s.get(jobPath(id)).links("do=reclaim"))

	s.Exec(`update rebase.workers set seen_at = now() - interval '2 min'`)
	a := s.get(jobPath(id))
	require.Regexp(t, `^Job 1 is held by w, last seen [^;]* ago$`, a.heading())
	require.Regexp(t, `^If that worker has died, .*\. No worker is alive\. A new one waits up to a minute before it takes the job back\.$`, a.why())
	require.Contains(t, a.text(), "A restart would wait")
	require.Equal(t, []string{"confirm?do=reclaim&worker=w"}, a.links("do=reclaim"))
	require.Empty(t, siteOn(t, s.Rig, nil).get(jobPath(id)).links("do=reclaim"))

	require.NoError(t, s.Q.Restart(t.Context(), id, 0))
	require.Len(t, s.get(jobPath(id)).links("do=reclaim"), 1, "a restarted job waits for the same lease")
}

func TestTheHistoryOfAReclaimedJobNamesThePossibleCauses(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := newSite(t, ann())
	id := s.Enqueue("a", nil)
	s.Claimed(id)
	_, err := s.Q.Reclaim(t.Context(), "w")
	require.NoError(t, err)
	s.Reap()
	text := s.get(jobPath(id)).text()
	require.Regexp(t, `taken back at \d\d:\d\d:\d\d UTC. The worker died or was cut off, or an operator reclaimed its jobs. attempt 1 of 3 is due`, text)
	require.NotContains(t, text, "lease expired")
	require.Contains(t, s.Job(id).History[0].Error, "lease expired at ", "programs may read the stored text")
}

func TestTheErrorOfARetryIsBelowTheHeadline(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := newSite(t, ann())
	id := s.Enqueue("a", nil)
	s.Exec(`update rebase.jobs set attempts = 1, run_at = now() + interval '1 hour', last_error = 'smtp: 451; busy'`)
	a := s.get(jobPath(id))
	require.Regexp(t, `^Job 1 is due in \S+, for attempt 2 of 3$`, a.heading())
	require.Equal(t, "Last error: smtp: 451; busy", a.why())
}
