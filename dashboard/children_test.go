package dashboard_test

// The waits for a child and for the first of several events.

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
)

func TestThePagesNameTheAwaitedChildOrEvents(t *testing.T) {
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
	t.Parallel()
	s := newSite(t, ann())
	p := s.Parents()
	page := s.get(fmt.Sprint("confirm?do=cancel&id=", p.Calls)).text()
	require.Contains(t, page, fmt.Sprint("also cancels 1 job among the children that were started with Start or Call: ", p.Called))
	require.NotContains(t, page, "do not change")
}
