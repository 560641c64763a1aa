package compat

// Call and Select during a deploy. Today's worker has only the parents. A released worker has their children, and also runs passes.
// Both have the role that the release documents, without a new grant.

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

const (
	sale     rebase.Workflow[string, string]   = "sale"
	render   rebase.Workflow[string, string]   = "render"   // of the program recipes
	shipment rebase.Workflow[string, struct{}] = "shipment" // of the program recipes
	recalled rebase.Signal[string]             = "recalled"
)

func handleSale(ctx context.Context, job *rebase.Job, parcel string) (string, error) {
	label, err := render.Call(ctx, job, "label", parcel, nil)
	if err != nil {
		return "", err
	}
	shipped, err := shipment.Start(ctx, job, "ship", parcel, nil)
	if err != nil {
		return "", err
	}
	var reason string
	first, err := job.Select(ctx, "outcome", time.Hour, recalled.Into(&reason), shipped)
	if err != nil {
		return "", err
	}
	if first == recalled {
		return label + " " + reason, nil
	}
	_, failed, err := shipped.Await(ctx, job)
	if failed != nil {
		return label + " lost", nil
	}
	return label + " arrived", err
}

// mixedFleet migrates the schema of a release while its worker runs. It returns today's worker, which does not run yet.
func mixedFleet(t *testing.T, release string) (*site, *rebase.Worker) {
	s := siteOf(t, release)
	s.startRecipes(t, release)
	s.requireResult(s.enqueueEach("publish", "old")["old"], "published at /old") // the worker's sessions have planned a pass
	s.migrate()
	w := s.As(s.user).Worker(nil)
	sale.Handle(w, handleSale, nil)
	return s, w
}

// Today's worker does not run while the events happen, so the passes of the released one must act on them.
func TestThePassesOfAReleaseWakeAParentAndCancelItsChildren(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	eachSince(t, twelfthRelease, func(t *testing.T, release string) {
		s, w := mixedFleet(t, release)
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
	})
}

func TestFamiliesRunAlongsideThePlainJobsAndWorkflowsOfARelease(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	eachSince(t, twelfthRelease, func(t *testing.T, release string) {
		s, w := mixedFleet(t, release)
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
			results[s.enqueueEach("publish", "news")["news"]] = "published at /news"
			offer := s.enqueueEach("offer", "flat")["flat"]
			require.NoError(t, answered.Send(t.Context(), s.Q, offer, map[string]string{"Kind": "accepted"}))
			results[offer] = "accepted"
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
	})
}

func (s *site) startParents(t *testing.T, release string) (kill func()) {
	return start(t, build(t, release, "parents"), s.Pool, "", "ROLE="+s.user)
}

// The parents run in one library until they wait in Call or Select, and then in the other.
func TestEachLibraryContinuesTheParentsOfTheOther(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	eachSince(t, thirteenthRelease, func(t *testing.T, release string) {
		for _, libraries := range [][2]string{{release, today}, {today, release}} {
			t.Run(libraries[0]+" begins", func(t *testing.T) {
				t.Parallel()
				s := siteOf(t, release)
				s.startRecipes(t, release)
				serve := func(library string) (stop func()) {
					if library != today {
						return s.startParents(t, library)
					}
					s.migrate()
					w := s.As(s.user).Worker(nil)
					sale.Handle(w, handleSale, &rebase.TaskOptions{Strict: true})
					running := s.Start(w)
					return func() { require.NoError(t, running.Stop()) }
				}
				stop := serve(libraries[0])
				s.pause("shipment")
				selecting := s.enqueueEach("sale", "succeeded", "failed", "recalled", "withdrawn")
				s.Until(func() bool { return s.Count(`task = 'shipment'`) == 4 }, "each sale has started its shipment")
				s.pause("render")
				calling := s.enqueueEach("sale", "cancelled")["cancelled"]
				s.untilAll(waits, "sale")
				stop()

				serve(libraries[1])
				require.NoError(t, recalled.Send(t.Context(), s.Q, selecting["recalled"], "broken"))
				s.commandLine(t, release, "cancel", selecting["withdrawn"])
				s.resume("render", "shipment")
				s.requireResult(selecting["succeeded"], "/succeeded arrived")
				s.requireResult(selecting["failed"], "/failed lost")
				s.requireResult(selecting["recalled"], "/recalled broken")
				s.requireResult(calling, "/cancelled lost")
				s.Ends(s.jobWith("shipment", "withdrawn"), rebase.StatusCancelled)
				require.Equal(t, 10, s.Count(`task in ('render', 'shipment')`), "no child was started twice")
			})
		}
	})
}
