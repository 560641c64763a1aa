package dispatch_test

// Guarantee 21: no job starts while results wait for too much text, and the stored text ends that pause.

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/history"
	"github.com/rebasejobs/rebase/internal/lease"
	"github.com/rebasejobs/rebase/internal/worker/dispatch"
)

// unstored is an Output with this number of bytes.
type unstored int

func (n unstored) HoldResult(*dispatch.Attempt) int { return int(n) }

// A backlog is a dispatcher with two slots and many buffered jobs.
type backlog struct {
	*dispatch.Dispatcher
	started []*dispatch.Attempt
}

func newBacklog() *backlog {
	b := new(backlog)
	b.Dispatcher = dispatch.New(dispatch.Config{
		Concurrency: 2, Lease: lease.Lease(time.Hour), Handlers: context.Background(), Base: context.Background(),
		Start: func(a *dispatch.Attempt) { b.started = append(b.started, a) },
	}, []*dispatch.Task{{Name: "t", Limit: 2}})
	b.Receive(time.Now(), &dispatch.Claim{Token: 1, Attempts: make([]dispatch.Attempt, 10)})
	return b
}

// finish ends a handler that has written some bytes and has taken no time. It returns the next job of the slot, or nil.
func (b *backlog) finish(a *dispatch.Attempt, bytes unstored) *dispatch.Attempt {
	a.Output(func() dispatch.Output { return bytes })
	next, _ := b.Finish(a, success, time.Time{})
	return next
}

func TestStoredTextStartsAllWaitingSlotsAndWakesTheClaimer(t *testing.T) {
	t.Parallel()
	b := newBacklog()
	for range 2 {
		first, second := b.started[0], b.started[1]
		b.started = nil
		require.Nil(t, b.finish(first, 4<<20))
		require.Nil(t, b.finish(second, 4<<20))
		b.OutputStored(first)
		require.Empty(t, b.started, "the other result still waits for too much text")
		b.OutputStored(second)
		require.Len(t, b.started, 2)
	}

	require.Nil(t, b.finish(b.started[0], 4<<20))
	dispatch.Release(b.Dispatcher) // a buffered job would also wake the claimer when it starts
	b.Alarm.AwaitRoom()
	b.Alarm.BeginWait()
	b.OutputStored(b.started[0])
	require.False(t, b.Alarm.Waits())
}

func TestTextCountsAsTheTimeOfAllSlotsOnlyInABacklog(t *testing.T) {
	t.Parallel()
	for bytes, want := range map[unstored]time.Duration{1 << 20: time.Microsecond, 2 << 20: time.Second} {
		b := newBacklog()
		require.NotNil(t, b.finish(b.started[0], bytes))
		require.Equal(t, want, b.Task("t").Mean)
	}
}

func TestTheTaskBehindIsTheOneWhoseUnrecordedResultsHaveTheMostText(t *testing.T) {
	t.Parallel()
	b := new(backlog)
	b.Dispatcher = dispatch.New(dispatch.Config{
		Concurrency: 10, Lease: lease.Lease(time.Hour), Handlers: context.Background(), Base: context.Background(),
		Start: func(*dispatch.Attempt) {},
	}, []*dispatch.Task{{Name: "build", Limit: 10}, {Name: "mail", Limit: 10}, {Name: "recorded", Limit: 10}})
	jobs := []dispatch.Attempt{{Task: "recorded"}, {Task: "mail"}, {Task: "build"}, {Task: "build"}, {Task: "mail"}}
	b.Receive(time.Now(), &dispatch.Claim{Token: 1, Attempts: jobs})
	behind := func() string {
		b.Lock()
		defer b.Unlock()
		return b.TaskBehindLocked()
	}

	b.finish(&jobs[0], 10<<20)
	require.Equal(t, "recorded", behind())
	b.OutputStored(&jobs[0])
	round := b.TakeRound(time.Now().Add(time.Hour), 10, 1<<20)
	round.Ended = map[int]history.Status{0: history.StatusSucceeded}
	b.Confirm(round)
	require.True(t, jobs[0].Settled())

	b.finish(&jobs[1], 2<<20)
	b.finish(&jobs[2], 3<<19)
	require.Empty(t, behind(), "this much text delays no job")
	b.finish(&jobs[3], 3<<19)
	b.finish(&jobs[4], 1)
	require.Equal(t, "build", behind())
}
