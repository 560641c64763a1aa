package patterns_test

// The recipes of docs/guides/workflows.md.

import (
	"context"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	. "github.com/rebasejobs/rebase/examples/patterns"
	"github.com/rebasejobs/rebase/rebasetest"
)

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
