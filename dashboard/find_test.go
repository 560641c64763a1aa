package dashboard_test

// The search field, with a number that can be an id, a key, or both.

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func TestANumberThatIsAnIDAndAKeyOffersBoth(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := newSite(t, nil)
	other := s.Enqueue("mail", nil)
	number := harness.Itoa(other)
	order := s.Enqueue("order", harness.Keyed(number))
	a := s.follow("jobs?find=" + number)
	require.Equal(t, "1 job with the key "+number, a.heading())
	require.Contains(t, a.text(), "Open job "+number)
	require.ElementsMatch(t, []string{jobPath(other), jobPath(order)}, a.jobs())
}

func TestANumberThatIsOnlyAnIDOrOnlyAKeyOffersNoChoice(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := newSite(t, nil)
	id := s.Enqueue("order", harness.Keyed("4711"))
	number := harness.Itoa(id)
	require.Equal(t, prefix+"job?find="+number+"&id="+number, s.get("jobs?find="+number).location)
	a := s.follow("jobs?find=" + number)
	require.Contains(t, a.text(), "This is the job with the id "+number+". Another job may have this number as its key. Search for the key "+number)
	require.Equal(t, prefix+"jobs?key=4711", s.get("jobs?find=4711").location)
	require.NotContains(t, s.get("jobs?key=4711").text(), "Open job")
}

func TestTheJobWithAnIDLinksToTheSearchesThatHaveNoIndex(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := newSite(t, nil)
	number := harness.Itoa(s.Enqueue("mail", nil))
	s.Ended(s.Enqueue("order", harness.Keyed(number)), rebase.StatusSucceeded)
	s.Enqueue("crm", harness.Keyed("order.paid:"+number))
	a := s.follow("jobs?find=" + number)
	require.Contains(t, a.heading(), "Job "+number)
	require.Equal(t, "1 job of events with the key "+number, s.get(a.links("jobs?event=")[0]).heading())
	require.Equal(t, "1 job with the key "+number, s.get(a.links("jobs?key=")[0]).heading())
}

func TestTheSearchForANumberDoesNotRevealAHiddenKey(t *testing.T) {
	t.Parallel()
	s := redacting(t, func(j *rebase.Job) { j.IdempotencyKey = "" })
	path := "jobs?find=" + harness.Itoa(s.Enqueue("mail", nil))
	without := s.get(path).location
	s.Enqueue("order", harness.Keyed(path[len("jobs?find="):]))
	require.Equal(t, without, s.get(path).location)
}

func TestTheSearchFindsAPastedID(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := newSite(t, nil)
	s.Enqueue("mail", nil)
	s.Enqueue("order", harness.Keyed("#4711"))
	require.Contains(t, s.follow("jobs?find=+%231+").heading(), "Job 1")
	require.Equal(t, "1 job with the key #4711", s.follow("jobs?find=%234711+").heading())
}

func TestTheFilterIgnoresBlanksAroundTypedTextAndStatesThatCaseMatters(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := newSite(t, ann())
	s.dead("a", "Smith", 1)
	s.dead("a", "Smith is away", 1)
	require.Contains(t, s.get("jobs").body, `<button name="typed" value="1">Filter`)
	a := s.get("jobs?task=a+&error=+Smith+&typed=1")
	require.Len(t, a.jobs(), 2)
	require.Contains(t, a.body, `name="of" value="error=Smith&amp;task=a"`, "an action takes the jobs of the list")
	require.NotContains(t, a.text(), "lower case")
	require.Len(t, s.get("jobs?error=Smith+").jobs(), 1, "the link of a group of errors is exact")
	require.Contains(t, s.get("jobs?error=smith&typed=1").text(), "The search distinguishes upper and lower case")
}
