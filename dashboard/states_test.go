package dashboard_test

// Jobs by their state, their payload, and the key of their event.

import (
	"bytes"
	"context"
	"net/http"
	"net/url"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func TestPendingJobsHaveATabForEachState(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := newSite(t, ann())
	s.EnqueueMany("a", 60, nil)
	s.EnqueueMany("b", 5, nil)
	later := s.EnqueueMany("a", 3, &rebase.EnqueueOptions{Delay: time.Hour})
	s.Exec(`update rebase.jobs set attempts = 1 where id = any($1)`, later[:2])
	a := s.get("jobs?task=a")
	require.Contains(t, a.text(), "ready 60 retrying 2 scheduled 3 running 0 failed 0")
	require.Contains(t, s.get(a.links("state=scheduled")[0]).heading(), "3 scheduled jobs of a")
	require.Len(t, s.get(s.get(a.links("state=ready")[0]).links("cursor=")[0]).jobs(), 10)
	require.Contains(t, s.confirm("confirm?do=cancel&of="+url.QueryEscape("status=pending&state=retrying")).text(), "2 jobs were cancelled")
	require.Equal(t, 2, s.Count(`status = 'cancelled' and attempts = 1`))
	require.Equal(t, http.StatusBadRequest, s.get("jobs?state=ready").code)
}

func TestAnEventIsFoundByTheKeyWithWhichItWasPublished(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := newSite(t, nil)
	s.Enqueue("a", harness.Keyed("order.paid:order-4201"))
	require.Equal(t, "1 job of events with the key order-4201", s.follow("jobs?find=order-4201").heading())
	s.Enqueue("b", harness.Keyed("order-4201"))
	a := s.follow("jobs?find=order-4201")
	require.Equal(t, "1 job with the key order-4201", a.heading())
	require.Len(t, a.links("event=order-4201"), 1)
}

func (s *site) mail(to, card string) int64 {
	return harness.One(s.t)(s.Q.Enqueue(s.t.Context(), "mail", map[string]string{"to": to, "card": card}, &rebase.EnqueueOptions{Lane: card, Meta: map[string]string{"card": card, "to": to}}))
}

func TestPayloadsAreListedAndSearched(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := newSite(t, ann())
	bob := s.mail("bob@example.org", "4242")
	s.mail("eve@example.org", "5555")
	a := s.get("jobs?payload=bob%40")
	require.Equal(t, []string{jobPath(bob)}, a.jobs())
	require.Contains(t, a.text(), `"to": "bob@example.org"`)
	require.Contains(t, s.get("confirm?do=cancel&of=payload%3Dbob").text(), "--payload bob")

	reader := siteOn(t, s.Rig, nil)
	require.NotContains(t, reader.get("jobs").body, "example.org")
	require.Equal(t, http.StatusBadRequest, reader.get("jobs?payload=bob").code)
}

func TestSearchingAndCopyingRevealNothingThatRedactHides(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	opts := ann()
	opts.Redact = func(j *rebase.Job) {
		if at := bytes.Index(j.Payload, []byte("4242")); at >= 0 {
			copy(j.Payload[at:], "XXXX") // in place
		}
		delete(j.Meta, "card")
		j.Lane = ""
	}
	s := newSite(t, opts)
	id := s.mail("bob@example.org", "4242")
	for _, visible := range []string{"bob", "XXXX"} {
		require.Len(t, s.get("jobs?payload="+visible).jobs(), 1, "only the redacted text determines the result")
	}
	require.Equal(t, "No jobs whose payload contains 4242", s.get("jobs?payload=4242").heading())
	require.Contains(t, s.get("confirm?do=cancel&of=payload%3D4242").heading(), "No unfinished job")
	require.Contains(t, s.post("confirm?do=cancel&of=payload%3D4242", url.Values{"counted": {harness.Itoa(id)}}).text(), "No job was cancelled")

	form := s.get("copy?id=" + harness.Itoa(id))
	require.NotContains(t, form.body, "4242")
	require.Contains(t, form.text(), "Parts of this job are hidden.")
	s.post(form.links("do=copy")[0], url.Values{"payload": {"{}"}})
	require.Equal(t, 1, s.Count(`id <> $1 and lane = '' and meta = '{"to": "bob@example.org"}'`, id))
}

func TestRedactHidesSequencesAndTheValuesOfSteps(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := redacting(t, func(j *rebase.Job) { j.Sequence = "" })
	ids := s.EnqueueMany("a", 2, &rebase.EnqueueOptions{Sequence: "hush"})
	s.Once("a", nil, func(context.Context, *rebase.Job) error { return rebase.Permanent(harness.ErrBoom) })
	id := s.Enqueue("b", nil)
	s.Once("b", nil, awaiting("ask", "hush", "approved"))
	require.NoError(t, rebase.Signal[string]("other").Send(t.Context(), s.Q, id, "hush"))
	require.Contains(t, s.get(jobPath(ids[1])).heading(), "waits in its sequence behind job")
	for address, a := range s.crawl() {
		require.NotContains(t, a.body, "hush", address)
	}
	require.Empty(t, s.get("jobs?sequence=hush").jobs())
	reader := siteOn(t, s.Rig, nil).get(jobPath(id))
	require.Contains(t, reader.text(), "ask is done")
	require.NotContains(t, reader.body, "hush")
}
