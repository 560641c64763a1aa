package compat

// Call and Select during a deploy. Today's worker has only the parents. A worker of the previous release has their
// children, and also runs passes. Both have the role that the release documents, without a new grant.

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// mixedFleet migrates the schema of the previous release while its worker runs. It returns today's worker, which does not run yet.
func mixedFleet(t *testing.T) (*site, *rebase.Worker) {
	s := siteOf(t, previous)
	s.serve(t, previous, "children")
	stop := s.serve(t, previous, "parents")
	s.enqueueEach("sale", "succeeded")
	s.untilAll(`status = 'succeeded'`, "sale") // its sessions have planned a pass
	stop()
	s.Exec(`delete from rebase.jobs`)
	s.migrate()
	w := s.As(s.user).Worker(nil)
	sale.Handle(w, handleSale, nil)
	return s, w
}

// Today's worker does not run while the events happen, so the passes of the released one must act on them.
func TestThePassesOfThePreviousReleaseWakeAParentAndCancelItsChildren(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s, w := mixedFleet(t)
	runParents := func(want int) {
		t.Helper()
		n, err := w.RunOnce(t.Context())
		require.NoError(t, err)
		require.Equal(t, want, n)
	}
	const dueOrEnded = `run_at <= now() or finished_at is not null`
	s.pause("render", "shipment")
	sales := s.enqueueEach("sale", "succeeded", "failed", "recalled", "withdrawn")
	runParents(4)
	s.untilAll(waits, "sale")

	s.resume("render")
	s.untilAll(dueOrEnded, "sale")
	runParents(4)
	s.untilAll(waits, "sale")

	s.resume("shipment")
	s.Exec(`select rebase.signal($1::bigint, 'recalled', '"broken"')`, sales["recalled"])
	s.Exec(`select rebase.cancel($1)`, sales["withdrawn"])
	child := s.Ends(s.jobWith("shipment", "withdrawn"), rebase.StatusCancelled)
	require.Equal(t, fmt.Sprintf("its parent, job %d, was cancelled", sales["withdrawn"]), child.LastError)
	s.untilAll(dueOrEnded, "sale")
	runParents(3)
	s.requireResult(sales["succeeded"], "/succeeded arrived")
	s.requireResult(sales["failed"], "/failed lost")
	s.requireResult(sales["recalled"], "/recalled broken")
	require.Nil(t, s.Job(s.jobWith("shipment", "recalled")).FinishedAt, "the child of a parent that has succeeded continues")
}

func TestFamiliesRunAlongsideThePlainJobsOfThePreviousRelease(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s, w := mixedFleet(t)
	s.Start(w)
	rounds := harness.Rounds(5, 50)
	results := map[int64]string{}
	var withdrawn []int64
	for range rounds {
		sales := s.enqueueEach("sale", "succeeded", "failed", "recalled", "withdrawn")
		results[sales["succeeded"]] = "/succeeded arrived"
		results[sales["failed"]] = "/failed lost"
		results[sales["recalled"]] = "/recalled broken"
		require.NoError(t, recalled.Send(t.Context(), s.Q, sales["recalled"], "broken"))
		withdrawn = append(withdrawn, sales["withdrawn"])

		results[s.enqueueEach("render", "plain")["plain"]] = "/plain"
	}
	s.Until(func() bool { return s.Count(`task = 'shipment'`) >= 4*rounds }, "each sale has started its shipment")
	for _, id := range withdrawn {
		require.NoError(t, s.Q.Cancel(t.Context(), id, ""))
	}
	for id, want := range results {
		s.requireResult(id, want)
	}
	s.untilAll(`(status = 'cancelled') = (payload = '"withdrawn"')`, "shipment")
	require.Equal(t, 4*rounds, s.Count(`task = 'shipment'`))
}

func TestThePreviousReleaseContinuesTodaysParents(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := siteOf(t, previous)
	s.migrate()
	sales := s.beginSales(t, today)
	s.commandLine(t, "cancel", sales["withdrawn"])
	s.finishSales(t, previous, sales)
}
