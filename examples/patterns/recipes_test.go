package patterns_test

// The recipes of docs/guides/workflows.md.

import (
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	. "github.com/rebasejobs/rebase/examples/patterns"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func TestTheStateOfABookingNeverGoesBackAndOutlivesItsJob(t *testing.T) {
	pgtest.InCheck(t)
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
