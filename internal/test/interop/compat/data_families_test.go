package compat

// Parents that a release has left waiting in Call or Select. The program families has the same handlers as this file.

import (
	"context"
	"errors"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

const (
	sale     rebase.Workflow[string, string]   = "sale"
	render   rebase.Workflow[string, string]   = "render"
	shipment rebase.Workflow[string, struct{}] = "shipment"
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

func handleRender(_ context.Context, _ *rebase.Job, text string) (string, error) {
	return "/" + text, nil
}

// handleShipment ends as its payload says. With any other payload, the shipment stays on its way.
func handleShipment(_ context.Context, _ *rebase.Job, parcel string) (struct{}, error) {
	switch parcel {
	case "succeeded":
		return struct{}{}, nil
	case "failed":
		return struct{}{}, rebase.Permanent(errors.New("lost"))
	case "cancelled":
		return struct{}{}, rebase.ErrCancelled
	}
	return struct{}{}, rebase.Snooze(time.Hour)
}

// serve starts a worker of the library for the "parents" or the "children".
func (s *site) serve(t *testing.T, library, tasks string) (stop func()) {
	if library != today {
		return start(t, build(t, library, "families"), s.Pool, tasks, "ROLE="+s.user)
	}
	w := s.As(s.user).Worker(nil)
	if tasks == "parents" {
		sale.Handle(w, handleSale, nil)
	} else {
		render.Handle(w, handleRender, nil)
		shipment.Handle(w, handleShipment, nil)
	}
	running := s.Start(w)
	return func() { require.NoError(t, running.Stop()) }
}

// beginSales returns the ids of five sales by their payloads. The one with "cancelled" waits in Call, and the others in
// Select. No worker runs afterwards.
func (s *site) beginSales(t *testing.T, library string) map[string]int64 {
	defer s.serve(t, library, "parents")()
	defer s.serve(t, library, "children")()
	s.pause("shipment")
	sales := s.enqueueEach("sale", "succeeded", "failed", "recalled", "withdrawn")
	s.Until(func() bool { return s.Count(`task = 'shipment'`) == 4 }, "each sale has started its shipment")
	s.pause("render")
	maps.Copy(sales, s.enqueueEach("sale", "cancelled"))
	s.untilAll(waits, "sale")
	return sales
}

// finishSales ends each wait in another way. The caller has cancelled the sale "withdrawn".
func (s *site) finishSales(t *testing.T, library string, sales map[string]int64) {
	require.NoError(t, recalled.Send(t.Context(), s.Q, sales["recalled"], "broken"))
	s.resume("render", "shipment")
	s.serve(t, library, "parents")
	s.serve(t, library, "children")
	s.requireResult(sales["succeeded"], "/succeeded arrived")
	s.requireResult(sales["failed"], "/failed lost")
	s.requireResult(sales["recalled"], "/recalled broken")
	s.requireResult(sales["cancelled"], "/cancelled lost")
	s.Ends(s.jobWith("shipment", "withdrawn"), rebase.StatusCancelled)
	require.Equal(t, 10, s.Count(`task in ('render', 'shipment')`), "no child was started twice")
}

func TestTheParentsOfAReleaseContinueWithTheirChildren(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	eachSince(t, schema29, func(t *testing.T, release string) {
		s := siteOf(t, release)
		sales := s.beginSales(t, release)
		s.migrate()
		const isMarked = `select children is not null from rebase.steps where job = $1 and name = 'ship'`
		require.Equal(t, release != schema29, harness.Ask[bool](s.Rig, isMarked, sales["succeeded"]), "only one release has unmarked Starts")
		for _, parcel := range []string{"succeeded", "failed", "recalled", "withdrawn"} {
			steps := s.Explain(sales[parcel]).Steps
			i := slices.IndexFunc(steps, func(step rebase.StepInfo) bool { return step.Name == "ship" })
			require.Equal(t, s.jobWith("shipment", parcel), steps[i].Started)
		}
		require.NoError(t, s.Q.Cancel(t.Context(), sales["withdrawn"], ""))
		s.finishSales(t, today, sales)
	})
}
