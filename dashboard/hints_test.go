package dashboard_test

import (
	"context"
	"net/url"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func TestASearchThatFindsNoKeyOffersThePayloadsAndExplainsTheirSpaces(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := newSite(t, ann())
	s.Exec(`insert into rebase.jobs (task, payload) values ('a', '{"email": "ada@example.org"}')`)
	offered := s.get("jobs?key=ada").links("jobs?payload=")
	require.Len(t, offered, 1)
	require.Equal(t, []string{jobPath(1)}, s.get(offered[0]).jobs())
	require.Empty(t, siteOn(t, s.Rig, nil).get("jobs?key=ada").links("payload="), "a reader cannot search payloads")
	require.Contains(t, s.get("jobs?payload="+url.QueryEscape(`"email":"ada`)).text(), "a space after each colon")
}

func TestThePageOfAJobWithASignalOfTheWrongTypeNamesItsOwnRepair(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := newSite(t, ann())
	id := s.Enqueue("a", nil)
	awaits := func(ctx context.Context, job *rebase.Job) error {
		_, _, err := rebase.Signal[int]("paid").Await(ctx, job, 0)
		return err
	}
	s.Once("a", nil, awaits)
	require.NoError(t, rebase.Signal[string]("paid").Send(t.Context(), s.Q, id, "yes"))
	s.Once("a", nil, awaits)
	s.Exec(`update rebase.jobs set run_at = now() + interval '1 hour'`) // otherwise it is due again in 2 s
	require.Contains(t, s.get(jobPath(id)).why(), "choose “Edit…”, and forget its wait")

	s.send(s.form(s.get("edit?id=1"), "Save", url.Values{"forget": {"paid"}}))
	require.NoError(t, rebase.Signal[int]("paid").Send(t.Context(), s.Q, id, 1))
	s.Exec(`update rebase.jobs set run_at = now()`) // a stopped job has a delay
	s.Once("a", nil, awaits)
	require.Equal(t, rebase.StatusSucceeded, s.status(id))
}

func TestThePageOfAScheduleHasItsNextRunAndItsButtons(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := newSite(t, ann())
	require.NoError(t, s.Q.SetSchedule(t.Context(), rebase.Schedule{ID: "s", Task: "a", Cron: "0 3 1 1 *"}))
	page := s.get("schedule?schedule=s")
	require.Contains(t, page.text(), "Next run: ")
	for _, c := range [][2]string{{"Fire now", "Schedule “s” has fired."}, {"Pause", "It is paused."}, {"Resume", "Next run: "}} {
		page = s.send(s.form(page, c[0], nil))
		require.Contains(t, page.text(), c[1])
		require.Contains(t, s.last, prefix+"schedule?")
	}
}
