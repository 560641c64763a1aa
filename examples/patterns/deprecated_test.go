package patterns_test

// The recipes that Call and Select replace. Programs that import them must keep working.

//lint:file-ignore SA1019 Deprecated functions must keep working.

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	. "github.com/rebasejobs/rebase/examples/patterns"
	"github.com/rebasejobs/rebase/internal/test/harness"
)

func TestAParentGetsTheResultOfItsChildAlsoAfterARedrive(t *testing.T) {
	s := newScene(t)
	Render.Handle(s.worker, func(_ context.Context, job *rebase.Job, text string) error {
		if s.note("render") == 1 {
			return rebase.Permanent(harness.ErrBoom)
		}
		return job.SetResult("/" + text)
	}, nil)
	id := start(s, Publish, Publisher{Queue: s.Q}.Handle, "news")
	require.Contains(t, s.Ends(id, rebase.StatusFailed).LastError, harness.ErrBoom.Error())
	n, err := s.Q.Redrive(t.Context(), rebase.Filter{Family: id}, 0)
	require.Equal(t, []any{2, nil}, []any{n, err})
	s.returns(id, `"published at /news"`)
}

func TestAnOfferEndsWithTheFirstOfSeveralEvents(t *testing.T) {
	s := newScene(t)
	declined := enqueue(s, Offer, "a")
	require.NoError(t, Answered.Send(t.Context(), s.Q, declined, Response{Kind: "declined", Reason: "too far"}))
	require.NoError(t, Answered.Send(t.Context(), s.Q, declined, Response{Kind: "withdrawn"}))
	expired := start(s, Offer, HandleOffer, "b")
	s.timesOut(expired)
	s.returns(declined, `"declined: too far"`)
	s.returns(expired, `"expired"`)
}

func TestADeliveryEndsWithItsShipmentARecallOrItsTimeout(t *testing.T) {
	s := newScene(t)
	d := Deliveries{Queue: s.Q}
	Watch.Handle(s.worker, d.Report, nil)
	Shipment.Handle(s.worker, func(_ context.Context, _ *rebase.Job, parcel string) error {
		return map[string]error{"failed": rebase.Permanent(nil), "deleted": rebase.Snooze(time.Hour),
			"cancelled": rebase.ErrCancelled, "recalled": rebase.Snooze(time.Hour), "late": rebase.Snooze(time.Hour)}[parcel]
	}, nil)
	ids := map[string]int64{"succeeded": start(s, Delivery, d.Handle, "succeeded")}
	for _, kind := range []string{"failed", "cancelled", "deleted", "recalled", "late"} {
		ids[kind] = enqueue(s, Delivery, kind)
	}
	shipment := func(kind string) int64 {
		s.Until(func() bool { return s.Job(ids[kind]).Runs > 0 && s.Job(ids[kind]).Status != rebase.StatusRunning }, "it has shipped")
		id, _, err := rebase.StoredStep[int64](t.Context(), s.Q, ids[kind], "ship")
		require.NoError(t, err)
		return id
	}
	deleted := shipment("deleted")
	s.Until(func() bool { return s.Q.Delete(t.Context(), deleted) == nil }, "the shipment is deleted")
	require.NoError(t, Happened.Send(t.Context(), s.Q, ids["recalled"], Event{Kind: "recalled"}))
	s.timesOut(ids["late"])
	for kind, id := range ids {
		s.returns(id, `"`+kind+`"`)
	}
	require.NoError(t, s.Q.Cancel(t.Context(), shipment("late"), ""))
	s.Until(func() bool { return s.Count("task = 'watch' and status = 'succeeded'") == 5 }, "the report to an ended job is dropped")
}
