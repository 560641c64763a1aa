package dashboard_test

// Options.Redact: no page shows what it removes, and no action selects jobs by it.

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// redacting is ann with a Redact.
func redacting(t *testing.T, redact func(*rebase.Job)) *site {
	opts := ann()
	opts.Redact = redact
	return newSite(t, opts)
}

// requireRows checks that the actions next to each error select as many jobs as its row has.
func (s *site) requireRows(headings ...string) {
	s.t.Helper()
	var have []string
	for _, link := range s.get("dead").links("do=delete") {
		have = append(have, s.get(link).heading())
	}
	require.ElementsMatch(s.t, headings, have)
}

func TestActionsOnAnErrorConcernOnlyTheJobsOfItsRow(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := redacting(t, func(j *rebase.Job) { j.LastError = strings.ReplaceAll(j.LastError, "bob@example.org", "…") })
	const refused = "Delete 40 dead letters of mail whose error contains connection refused?"
	s.dead("mail", "no mailbox bob@example.org", 2)
	s.dead("mail", "connection refused", 40)
	s.requireRows("Delete 2 jobs?", refused)
	s.dead("mail", "quota of bob@example.org", 51) // more than the address of a page can select by their ids
	s.requireRows("Delete 2 jobs?", refused)
	require.Len(t, s.get("dead").links("jobs?status=failed&task=mail"), 1, "the jobs of this row can be selected one by one")

	s = newSite(t, ann())
	s.dead("mail", "", 1)
	s.dead("mail", "refused", 3)
	s.dead("mail", "connection refused", 40)
	require.Contains(t, s.get("dead").text(), "The error has no text.")
	s.requireRows("Delete job 1 of mail?", "Delete 3 jobs?", refused)
}

func TestRedriveOfAnErrorWorksWithRedact(t *testing.T) {
	t.Parallel()
	s := redacting(t, func(j *rebase.Job) { j.Payload = nil })
	s.dead("report", "connection refused", 12)
	a := s.post("confirm?do=redrive&from=dead&of="+url.QueryEscape("status=failed&task=report&error=connection refused"), nil)
	require.Equal(t, http.StatusOK, a.code)
	require.Contains(t, a.text(), "12 jobs were redriven.")
	require.Equal(t, 12, s.Count("status = 'pending'"))
}

func TestRedactHidesLanesOnEveryPage(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := redacting(t, func(j *rebase.Job) { j.Lane = "" })
	s.serve("lanes")
	ids := s.EnqueueMany("lanes", 2, &rebase.EnqueueOptions{Lane: "bob@example.org"})
	s.Exec(`update rebase.jobs set run_at = now() - interval '9 min'`)
	harness.NewRigOn(t, s.Pool).Claimed(ids[0])
	requireHidden := func() {
		t.Helper()
		for address, a := range s.crawl() {
			require.NotContains(t, a.body, "bob@", address)
		}
	}
	requireHidden()
	require.Equal(t, "Watch: a lane is at its limit", s.get("").heading())
	require.Contains(t, s.get(fmt.Sprintf("job?id=%d", ids[1])).why(), "Its lane is at its limit of 1")
	require.NoError(t, s.Q.SetLimits(t.Context(), rebase.Limits{Task: "lanes", Lane: "bob@example.org", Slots: 1}))
	requireHidden()
	require.NoError(t, s.Q.PauseLane(t.Context(), "lanes", "bob@example.org"))
	requireHidden()
	require.Contains(t, s.get("").text(), "A lane of lanes is paused")
	require.Contains(t, s.get("task?task=lanes").text(), "lane hidden paused")
}

// Pending jobs are in the order of their lanes, so the position in their list has a lane.
func TestTheLinkToTheNextPageContainsNoHiddenLane(t *testing.T) {
	t.Parallel()
	s := redacting(t, func(j *rebase.Job) { j.Lane = "" })
	s.EnqueueMany("mail", 5, &rebase.EnqueueOptions{Lane: "eve@example.org"})
	bobs := s.EnqueueMany("mail", 30, &rebase.EnqueueOptions{Lane: "bob@example.org"})
	s.EnqueueMany("mail", 30, &rebase.EnqueueOptions{Lane: "ann@example.org"})
	first := s.get("jobs?status=pending")
	next := first.links("cursor=")[0]
	address, err := url.Parse(next)
	require.NoError(t, err)
	cursor, err := base64.RawURLEncoding.DecodeString(address.Query().Get("cursor"))
	require.NoError(t, err)
	require.NotContains(t, string(cursor), "bob@")

	rest := s.get(next).jobs()
	require.Len(t, rest, 15)
	require.NotContains(t, first.jobs(), rest[0])

	withLane := strings.Replace(string(cursor), "{", `{"l":"c",`, 1)
	guess := "jobs?status=pending&cursor=" + base64.RawURLEncoding.EncodeToString([]byte(withLane))
	require.Equal(t, rest, s.get(guess).jobs(), "a lane in the address would show which hidden lanes follow it")

	require.NoError(t, s.Q.Delete(t.Context(), bobs[19]))
	require.Equal(t, first.jobs()[0], s.get(next).jobs()[0], "without the last job of the page, the task begins again")
}

// The page of a job contains its error three times: below the heading, in the last error and in the history.
func TestTheRedactOfTheDocumentHidesTheError(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := redacting(t, func(job *rebase.Job) {
		job.Payload = nil
		if job.Task == "charge-card" {
			job.LastError = "hidden"
			for i := range job.History {
				job.History[i].Error = "hidden"
			}
		}
	})
	id := s.Enqueue("charge-card", &rebase.EnqueueOptions{MaxAttempts: 1})
	s.Once("charge-card", nil, func(context.Context, *rebase.Job) error { return errors.New("card 4242 declined") })
	a := s.get(fmt.Sprintf("job?id=%d", id))
	require.NotContains(t, a.body, "4242")
	require.Contains(t, a.text(), "hidden")
}
