package patterns_test

// The recipes of docs/guides/workflows.md and docs/guides/from-temporal.md.

import (
	"context"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	. "github.com/rebasejobs/rebase/examples/patterns"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/rebasetest"
)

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

func TestTheStateOfABookingNeverGoesBackAndOutlivesItsJob(t *testing.T) {
	s := newScene(t)
	s.Exec(BookingsTable)
	b := Bookings{Pool: s.Pool, Queue: s.Q}
	request := func(name string) {
		require.NoError(t, s.inTx(func(tx pgx.Tx) error { return b.Start(t.Context(), tx, name) }))
	}
	hasState := func(name, want string) int64 {
		state, id, err := b.Lookup(t.Context(), name)
		require.NoError(t, err)
		require.Equal(t, want, state)
		return id
	}
	request("ann")
	request("bob")
	ann, bob := hasState("ann", "received"), hasState("bob", "received")
	Booking.Handle(s.worker, b.Handle, perStep)
	s.Start(s.worker)
	s.waits(ann)
	s.waits(bob)
	hasState("ann", "reserved")

	s.Exec(`alter table bookings add check (state <> 'reserved') not valid`) // a second write would fail the job
	require.NoError(t, Confirmed.Send(t.Context(), s.Q, ann, nil))
	s.Ends(ann, rebase.StatusSucceeded)
	require.NoError(t, s.Q.Delete(t.Context(), ann))
	request("ann")
	require.Equal(t, ann, hasState("ann", "confirmed"))
	require.Equal(t, 1, s.Count("true"), "the repeated request has made no job")

	s.timesOut(bob)
	s.Ends(bob, rebase.StatusSucceeded)
	hasState("bob", "expired")
}

func (s *scene) loans(current int) *rebase.Worker {
	worker := s.Worker(nil)
	Loan.Handle(worker, Loans{
		Current: current,
		Check:   func(context.Context) (any, error) { return s.note("check"), nil },
		Pay:     func(context.Context) (any, error) { return s.note("pay"), nil },
	}.Handle, perStep)
	return worker
}

func TestOnlyALoanThatBeginsWithTheNewVersionIsChecked(t *testing.T) {
	s := newScene(t)
	run := func(worker *rebase.Worker) {
		_, err := worker.RunOnce(t.Context())
		require.NoError(t, err)
	}
	enqueue(s, Loan, "without the step")
	s.Once(string(Loan), nil, func(ctx context.Context, job *rebase.Job) error {
		return job.Sleep(ctx, "cool-off", 14*24*time.Hour)
	})
	enqueue(s, Loan, "version 1")
	run(s.loans(1))
	s.called()
	enqueue(s, Loan, "version 2")
	run(s.loans(2))
	s.called("check")
	rebasetest.Advance(t, s.Pool, 14*24*time.Hour)
	run(s.loans(2))
	s.called("check", "pay", "pay", "pay")
}

func TestAWorkflowIsTestedWithRunOnceAndAdvance(t *testing.T) {
	s := newScene(t)
	ctx, queue, pool, worker := t.Context(), s.Q, s.Pool, s.loans(2)

	loan, err := Loan.Enqueue(ctx, queue, "ann", nil)
	require.NoError(t, err)
	_, err = worker.RunOnce(ctx) // until the job sleeps
	require.NoError(t, err)

	rebasetest.Advance(t, pool, 14*24*time.Hour) // or send a signal
	_, err = worker.RunOnce(ctx)
	require.NoError(t, err)

	ended, err := queue.Job(ctx, loan.ID)
	require.NoError(t, err)
	require.Equal(t, rebase.StatusSucceeded, ended.Status, ended.LastError)
}

func TestTheCodeInTheGuidesIsTheTestedOne(t *testing.T) {
	t.Parallel()
	words := func(file string) string {
		text, err := os.ReadFile(file)
		require.NoError(t, err)
		return strings.Join(strings.Fields(string(text)), " ")
	}
	for _, c := range []struct{ guide, heading, source string }{
		{"workflows.md", "### Keep old jobs on the old path", "version.go"},
		{"from-temporal.md", "## Test a workflow", "recipes_test.go"},
	} {
		_, section, _ := strings.Cut(words(harness.Root("docs/guides/"+c.guide)), c.heading)
		_, code, found := strings.Cut(section, "```go")
		require.True(t, found, c.heading)
		code, _, _ = strings.Cut(code, "```")
		require.Contains(t, words(c.source), strings.TrimSpace(code))
	}
}
