package wakeup_test

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/claimer/wakeup"
)

// A fleet is a set of workers that receive the same notifications.
type fleet struct {
	t     *testing.T
	books []*wakeup.Book
}

func seeded(seed int) *rand.Rand { return rand.New(rand.NewPCG(uint64(seed), 0)) }

func newFleet(t *testing.T, n int) *fleet {
	f := &fleet{t: t}
	for i := range n {
		f.books = append(f.books, wakeup.New(fmt.Sprint("w", i), []string{"a", "b"}, seeded(i)))
	}
	return f
}

// call delivers a call, and returns the workers that claim immediately.
func (f *fleet) call(task string) (first []int) {
	for i, b := range f.books {
		wait, ok := b.Wakeup(task, len(f.books), false)
		require.True(f.t, ok)
		require.Less(f.t, wait, wakeup.Longest)
		if wait == 0 {
			first = append(first, i)
		}
	}
	return first
}

// poll lets a worker poll and delivers its answers. position is that of the poll.
func (f *fleet) poll(i int, position int64) (answers int) {
	all := f.books[i].Polled(position, []string{"a", "b"}, len(f.books), 0)
	for _, text := range all {
		for _, b := range f.books {
			_, ok := b.Read(text)
			require.True(f.t, ok)
		}
	}
	return len(all)
}

// open returns the workers that must still poll.
func (f *fleet) open() (open []int) {
	for i, b := range f.books {
		if b.Open() {
			open = append(open, i)
		}
	}
	return open
}

// settle lets all workers enter the line.
func (f *fleet) settle() {
	f.call("a")
	for i, b := range f.books {
		if b.Open() {
			f.poll(i, b.Position())
		}
	}
	require.Empty(f.t, f.open())
}

func TestTheWorkersTakeTurns(t *testing.T) {
	f := newFleet(t, 5)
	f.settle()
	runs := map[int]int{}
	for range 20 {
		first := f.call("a")
		require.Len(t, first, 1, "one worker claims, and the others wait")
		runs[first[0]]++
		require.Equal(t, 1, f.poll(first[0], f.books[0].Position()))
		require.Empty(t, f.open(), "the answer covers the call for all")
	}
	require.Equal(t, map[int]int{0: 4, 1: 4, 2: 4, 3: 4, 4: 4}, runs)
}

func TestAnAnswerDoesNotCoverALaterCall(t *testing.T) {
	f := newFleet(t, 3)
	f.settle()
	first := f.call("a")[0]
	before := f.books[first].Position()
	f.call("a")
	f.poll(first, before)
	require.Len(t, f.open(), 3, "no worker has polled since the second call")
	f.poll(first, f.books[first].Position())
	require.Empty(t, f.open())
}

func TestAnAnswerIsForItsTask(t *testing.T) {
	f := newFleet(t, 3)
	f.settle()
	f.call("b")
	first := f.call("a")[0]
	require.Empty(t, f.books[first].Polled(f.books[first].Position(), []string{"a"}, 1, 0)[1:])
	require.Len(t, f.open(), 3, "task b")
}

// A worker that has missed answers does not know what a new one covers.
func TestANewConnectionPollsForItself(t *testing.T) {
	f := newFleet(t, 3)
	f.settle()
	first := f.call("a")[0]
	f.poll(first, f.books[0].Position())
	other := (first + 1) % 3
	f.books[other].Reset()
	f.call("a")
	third := 3 - first - other
	f.poll(third, f.books[third].Position())
	require.Equal(t, []int{other}, f.open())
	f.poll(other, f.books[other].Position())
	f.settle()
	f.poll(f.call("a")[0], f.books[third].Position())
	require.Empty(t, f.open(), "it knows the sequence again")
}

func TestAPollFromBeforeAReconnectHidesNoLaterCall(t *testing.T) {
	b := wakeup.New("w", []string{"a"}, seeded(0))
	for range 50 {
		b.Wakeup("a", 2, false)
	}
	before := b.Position()
	b.Reset()
	b.Polled(before, []string{"a"}, 2, 0)
	require.False(t, b.Open())
	b.Wakeup("a", 2, false)
	require.True(t, b.Open())
}

func TestAWorkerThatDoesNotAnswerLosesItsTurn(t *testing.T) {
	f := newFleet(t, 4)
	f.settle()
	dead := f.call("a")[0]
	require.Len(t, f.open(), 4)
	f.poll((dead+1)%4, f.books[0].Position())
	for range 12 {
		first := f.call("a")[0]
		require.NotEqual(t, dead, first)
		f.poll(first, f.books[0].Position())
	}
	require.Equal(t, []int{dead}, f.open(), "if it lives, it polls for the next call")
	f.poll(dead, f.books[dead].Position())
	turns := []int{}
	for range 4 {
		first := f.call("a")[0]
		turns = append(turns, first)
		f.poll(first, f.books[0].Position())
	}
	require.Contains(t, turns, dead, "and has its turns again")
}

func TestOneSlowWorkerDoesNotMakeALargeFleetPoll(t *testing.T) {
	const workers, calls = 200, 50
	f := newFleet(t, workers)
	f.settle()
	polls := 0
	for range calls {
		slow := f.call("a")[0]
		f.poll((slow+1)%workers, f.books[0].Position()) // another worker claims instead, and the first loses its place
		for _, i := range f.open() {
			if f.books[i].Open() {
				polls += f.poll(i, f.books[i].Position())
			}
		}
	}
	require.Less(t, polls, 3*calls, "one or two take the free place")
}

func TestAFullWorkerLeavesTheJobToOthers(t *testing.T) {
	b := wakeup.New("w", []string{"a"}, seeded(0))
	wait, ok := b.Wakeup("a", 1, true)
	require.True(t, ok)
	require.GreaterOrEqual(t, wait, wakeup.Shortest)
	wait, _ = b.Wakeup("a", 1, false)
	require.Zero(t, wait, "the only worker claims immediately")
	require.Empty(t, b.Polled(b.Position(), []string{"a"}, 1, 0), "no worker needs an answer")
	_, ok = b.Wakeup("unserved", 1, false)
	require.False(t, ok)
}

// Every session of the database can send notifications.
func TestNonsenseIsNoAnswer(t *testing.T) {
	b := wakeup.New("w", []string{"a"}, seeded(0))
	b.Wakeup("a", 2, false)
	for _, text := range []string{"", "a", "::::::", "x:y:1:w1:w2:none:a", "x:y:1:w1:w2:0:unserved", "x:y:99999999999999999999:w1:w2:0:a"} {
		_, ok := b.Read(text)
		require.False(t, ok, text)
	}
	next, ok := b.Read("x:unknown:5:w1:w2:99999999999999:a")
	require.True(t, ok)
	require.Equal(t, time.Hour, next)
	require.True(t, b.Open(), "the place is unknown")
}
