package dashboard_test

// The waits for a child and for the first of several events.

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func TestThePagesNameTheAwaitedChildOrEvents(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := newSite(t, ann())
	p := s.Parents()
	require.NoError(t, rebase.Signal[any]("early").Send(t.Context(), s.Q, p.Selects, nil))

	calls := s.get(jobPath(p.Calls))
	require.Contains(t, calls.text(), fmt.Sprintf("result of parcel waits for child %d", p.Called))
	require.NotContains(t, calls.body, "signal=result")

	selects := s.get(jobPath(p.Selects))
	require.Contains(t, selects.text(), fmt.Sprintf("outcome waits for signal “withdrawn” or child %d, until", p.Selected))
	require.Contains(t, selects.body, "signal=withdrawn")
	require.NotContains(t, selects.body, "signal=outcome")

	waiting := s.get("waiting").text()
	require.Regexp(t, `(?s)Awaited signals.*withdrawn\s+order.*Awaited children.*ship\s+check.*ship\s+order`, waiting)
	require.NotContains(t, waiting, "early")
	require.Contains(t, s.get("jobs?task=check").text(), fmt.Sprint("after child ", p.Called))
}

func TestThePreviewOfACancellationNamesTheChildrenThatEnd(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := newSite(t, ann())
	p := s.Parents()
	page := s.get(fmt.Sprint("confirm?do=cancel&id=", p.Calls)).text()
	require.Contains(t, page, fmt.Sprint("also cancels 1 job among the children that were started with Start or Call: ", p.Called))
	require.NotContains(t, page, "do not change")
}

func TestThePageOfAParentNamesTheGrandchildThatFails(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := newSite(t, ann())
	const failure = `the payment service has refused the request: card <declined>`
	purchase, fulfil, charge := s.Nested(func(context.Context, *rebase.Job) error { return errors.New(failure + "\nsecond line") })
	page := s.get(jobPath(purchase))
	require.Regexp(t, fmt.Sprintf(`Depends on job %d of charge, which is due in \S+, for attempt 2 of \d+; last error: %s `, charge, failure), page.text())
	require.NotContains(t, page.body, "second line")
	for _, box := range []string{
		fmt.Sprintf("charge job %d, retrying card <declined>", charge), fmt.Sprintf("fulfil job %d, waiting", fulfil), "purchase this job, waiting",
	} {
		require.Equal(t, 2, strings.Count(page.text(), box), "the wide and the narrow picture have the box %q", box)
	}
	require.Contains(t, page.text(), fmt.Sprint("fulfil started job ", fulfil))
	require.NotContains(t, page.text(), "is done")
	require.NotContains(t, page.body, fmt.Sprintf(">%d</pre>", fulfil))

	require.Contains(t, siteOn(t, s.Rig, nil).get(jobPath(purchase)).text(), "last error: an error that you may not see")
}

func TestTheBoxOfAChildThatHasDiedOfItsOwnChildNamesTheCause(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := newSite(t, ann())
	purchase, fulfil, _ := s.Nested(func(context.Context, *rebase.Job) error { return rebase.Permanent(errors.New("card declined")) })
	s.Once("fulfil", nil, harness.Calls("charge"))
	require.Contains(t, s.get(jobPath(purchase)).text(), fmt.Sprintf("fulfil job %d, failed card declined", fulfil))
}
