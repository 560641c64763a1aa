package behaviour_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/internal/test/stepper"
)

// 's events: each of a job's life arrives in order, and the function that they are
// given to can't do the worker any harm.

// A recorder of events.
type diary struct {
	mu     sync.Mutex
	events []rebase.Event
}

func (d *diary) note(ev rebase.Event) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.events = append(d.events, ev)
}

// kinds are those of one job, in order.
func (d *diary) kinds(id int64) (kinds []rebase.EventKind) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, ev := range d.events {
		if ev.ID == id {
			kinds = append(kinds, ev.Kind)
		}
	}
	return kinds
}

// One event for each step; a dead letter has its own.
func TestEveryStepOfAJobsLifeIsAnEvent(t *testing.T) {
	t.Parallel()
	var d diary
	r := harness.Observed(t, d.note)
	id := r.Enqueue("x", &rebase.EnqueueOptions{MaxAttempts: 2, Lane: "l"})
	r.Once("x", nil, func(_ context.Context, job *rebase.Job) error {
		if job.Runs == 1 {
			return rebase.Snooze(0)
		}
		return harness.ErrBoom
	})
	want := []rebase.EventKind{"enqueued", "claimed", "snoozed", "claimed", "failed", "claimed", "dead"}
	r.Until(func() bool { return len(d.kinds(id)) == len(want) }, "as many events as %v", want)
	require.Equal(t, want, d.kinds(id))
	last := d.events[len(d.events)-1]
	require.Equal(t, "x", last.Task)
	require.Equal(t, "l", last.Lane)
	require.Equal(t, 2, last.Attempt)
	require.True(t, errors.Is(last.Err, harness.ErrBoom))
	require.NotEmpty(t, last.Worker)
}

// A job that is due again immediately may be claimed again before the reply to its result
// arrives, or before it is known that none will arrive: the claim is reported after the result.
func TestAClaimThatOvertakesTheReplyToAResultIsToldAfterIt(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		unheard bool
		want    []rebase.EventKind
	}{
		"the reply comes late":   {false, []rebase.EventKind{"claimed", "snoozed", "claimed", "succeeded"}},
		"the reply doesn't come": {true, []rebase.EventKind{"claimed", "claimed", "lease_lost", "succeeded"}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var d diary
			pool := pgtest.New(t)
			w := rebase.NewWorker(rebase.New(pool, &rebase.Options{Logger: harness.Quiet(), OnEvent: d.note}), nil)
			w.Register("count", harness.Succeed, nil)
			s := stepper.NewStepper(t.Context(), w)
			t.Cleanup(s.Close)
			id := harness.EnqueueMany(t, pool, "count", 1, nil)[0]
			first, err := s.Claim("count", 1, true, false)
			require.NoError(t, err)
			s.Begin(first[0])
			s.Finish(first[0], rebase.Snooze(0))
			var second []stepper.Hold
			require.NoError(t, s.RecordLate(func() { second = harness.ClaimNow(t, pool, s) }, c.unheard))
			s.Begin(second[0])
			s.Finish(second[0], nil)
			require.NoError(t, s.Record())
			require.Eventually(t, func() bool { return len(d.kinds(id)) == len(c.want) }, harness.Patience, 10*time.Millisecond)
			require.Equal(t, c.want, d.kinds(id))
		})
	}
}

// An OnEvent that blocks, panics or ends its goroutine never blocks the worker.
func TestAnOnEventThatBlocksNeverBlocksTheWorker(t *testing.T) {
	t.Parallel()
	release := make(chan struct{})
	r := harness.Observed(t, func(rebase.Event) { <-release })
	t.Cleanup(func() { close(release) })
	r.EnqueueMany("x", 300, nil)
	require.Equal(t, 300, r.Once("x", nil, harness.Succeed))
	require.Equal(t, 300, r.Count("status = 'succeeded'"))
}

func TestAnOnEventThatPanicsIsLoggedAndTheNextEventsCome(t *testing.T) {
	t.Parallel()
	var d diary
	r := harness.Observed(t, func(ev rebase.Event) {
		d.note(ev)
		if ev.Kind == rebase.EventClaimed {
			panic("observer")
		}
	})
	id := r.Enqueue("x", nil)
	require.Equal(t, 1, r.Once("x", nil, harness.Succeed))
	r.Until(func() bool { return slices.Contains(d.kinds(id), rebase.EventSucceeded) }, "the last event has come")
	require.Len(t, r.Log.Matching("ERROR", "OnEvent panicked", "observer", "events_test.go:"), 1)
}

func TestAnOnEventThatCallsGoexitDoesNotEndTheEvents(t *testing.T) {
	t.Parallel()
	var d diary
	r := harness.Observed(t, func(ev rebase.Event) {
		d.note(ev)
		if ev.Kind == rebase.EventClaimed {
			runtime.Goexit()
		}
	})
	id := r.Enqueue("x", nil)
	require.Equal(t, 1, r.Once("x", nil, harness.Succeed))
	r.Until(func() bool { return slices.Contains(d.kinds(id), rebase.EventSucceeded) }, "the last event has come")
}

// The kinds that trouble makes, and the flag of an enqueue that may roll back.
func TestTroubleHasItsEventsToo(t *testing.T) {
	pgtest.InRaceCheck(t)
	t.Parallel()
	for name, c := range map[string]struct {
		h    rebase.Handler
		opts rebase.WorkerOptions
		also func(r *harness.Rig, id int64) // while the handler runs
		want []rebase.EventKind
		err  error
	}{
		"cancelled by its handler": {h: returns(rebase.ErrCancelled), want: []rebase.EventKind{"cancelled"}, err: rebase.ErrCancelled},
		"dead at once":             {h: returns(rebase.Permanent(harness.ErrBoom)), want: []rebase.EventKind{"dead"}, err: harness.ErrBoom},
		"infrastructure":           {h: returns(harness.PgError("57P01")), want: []rebase.EventKind{"setback"}},
		"a timeout": {h: func(ctx context.Context, _ *rebase.Job) error { <-ctx.Done(); return nil },
			opts: rebase.WorkerOptions{Timeout: 20 * time.Millisecond}, want: []rebase.EventKind{"abandoned", "failed"}, err: rebase.ErrTimeout},
		"cancelled from outside": {h: harness.UntilDone, want: []rebase.EventKind{"cancelled"},
			also: func(r *harness.Rig, id int64) { require.NoError(r.T, r.Q.Cancel(r.T.Context(), id, "")) }},
		"a lost lease": {h: harness.Succeed, want: []rebase.EventKind{"lease_lost"}, err: rebase.ErrLeaseLost,
			also: func(r *harness.Rig, id int64) {
				r.Exec(`update rebase.jobs set run_at = now() + interval '1 hour'`)
				r.Lose(id)
			}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var d diary
			r := harness.Observed(t, d.note)
			id := r.Enqueue("x", nil)
			c.opts.Backoff = harness.At(time.Hour)
			r.Once("x", &c.opts, func(ctx context.Context, job *rebase.Job) error {
				if c.also != nil {
					c.also(r, id)
				}
				return c.h(ctx, job)
			})
			want := append([]rebase.EventKind{"enqueued", "claimed"}, c.want...)
			r.Until(func() bool { return slices.Equal(d.kinds(id), want) }, "the events are %v, not %v", want, deferred(func() any { return d.kinds(id) }))
			if c.err != nil {
				require.ErrorIs(t, d.events[len(d.events)-1].Err, c.err)
			}
		})
	}
}

// deferred is formatted when it is printed.
type deferred func() any

func (f deferred) String() string { return fmt.Sprint(f()) }

func returns(err error) rebase.Handler {
	return func(context.Context, *rebase.Job) error { return err }
}

// The event of an enqueue in a transaction records that the transaction may roll back; a
// duplicate is not an event.
func TestAnEnqueuesEventSaysWhetherItIsCommitted(t *testing.T) {
	t.Parallel()
	var d diary
	r := harness.Observed(t, d.note)
	first := r.Enqueue("x", harness.Keyed("k"))
	_, err := r.Q.Enqueue(t.Context(), "x", nil, harness.Keyed("k"))
	require.NoError(t, err)
	tx, err := r.Pool.Begin(t.Context())
	require.NoError(t, err)
	second, err := r.Q.EnqueueTx(t.Context(), tx, "y", nil, &rebase.EnqueueOptions{Lane: "l"})
	require.NoError(t, err)
	require.NoError(t, tx.Rollback(t.Context()))
	r.Until(func() bool { return len(d.kinds(second.ID)) > 0 }, "the last one is reported")
	require.Equal(t, []rebase.Event{
		{Kind: rebase.EventEnqueued, ID: first, Task: "x"},
		{Kind: rebase.EventEnqueued, ID: second.ID, Task: "y", Lane: "l", Uncommitted: true},
	}, d.events)
}

// A worker that died gives its job's last attempt up: the reaper's event.
func TestADeadLetterOfTheReaperIsAnEvent(t *testing.T) {
	pgtest.InRaceCheck(t)
	t.Parallel()
	var d diary
	r := harness.Observed(t, d.note)
	desk := harness.NewRigOn(t, r.Pool)
	id := r.Enqueue("x", &rebase.EnqueueOptions{MaxAttempts: 1})
	desk.Claimed(id)
	r.Expire()
	r.Exec(`update rebase.claims set lease = '1 s'`)
	r.Once("other", nil, harness.Succeed)
	r.Until(func() bool { return slices.Contains(d.kinds(id), rebase.EventDead) }, "the dead letter is reported")
	last := d.events[len(d.events)-1]
	require.Equal(t, []any{"x", "w", 1}, []any{last.Task, last.Worker, last.Attempt})
	require.ErrorIs(t, last.Err, rebase.ErrLeaseLost)
}

// Events for which a slow function has no room are counted, logged and dropped; the order
// stays.
func TestASlowOnEventLosesEventsAndTheLogSaysHowMany(t *testing.T) {
	t.Parallel()
	release, entered := make(chan struct{}), make(chan struct{}, 1)
	var d diary
	r := harness.Observed(t, func(ev rebase.Event) {
		select {
		case entered <- struct{}{}:
		default:
		}
		<-release
		d.note(ev)
	})
	r.Enqueue("first", nil)
	harness.Await(t, entered) // from here on the buffer fills
	for range 3 {
		r.EnqueueMany("x", 5_000, nil)
	}
	close(release)
	r.Until(func() bool { return len(r.Log.Matching("WARN", "events were dropped", "count=5000")) == 1 }, "the worker logs it")
	last := r.Enqueue("x", nil)
	r.Until(func() bool { return len(d.kinds(last)) == 1 }, "later ones come")
	require.Len(t, d.events, 1+10_000+1)
	require.True(t, slices.IsSortedFunc(d.events, func(a, b rebase.Event) int { return int(a.ID - b.ID) }))
}

// The events of a job that ends well contain no error, even if CompleteTx ended it or it was
// snoozed.
func TestEventsOfWhatIsNoFailureHaveNoError(t *testing.T) {
	pgtest.InRaceCheck(t)
	t.Parallel()
	events := make(chan rebase.Event, 100)
	r := harness.Observed(t, func(ev rebase.Event) { events <- ev })
	r.Effects()
	r.Enqueue("x", nil)
	r.Once("x", nil, func(ctx context.Context, job *rebase.Job) error {
		if job.Runs == 1 {
			return rebase.Snooze(time.Millisecond)
		}
		return harness.Complete(ctx, r, job, true)
	})
	for {
		ev := harness.Await(t, events)
		require.NoError(t, ev.Err, "%s", ev.Kind)
		if ev.Kind == rebase.EventSucceeded {
			return
		}
	}
}

// A program that a timer starts exits when RunOnce returns. The test is not parallel, because it reads all stacks.
func TestRunOnceReturnsAfterOnEventHasReportedItsLastFailure(t *testing.T) {
	pgtest.InRaceCheck(t)
	var d diary
	var returned atomic.Int64 // the job of the latest call that has returned
	r := harness.Observed(t, func(ev rebase.Event) {
		for ev.Kind == rebase.EventDead && !waitsForEvents() { // a slow error tracker
			if returned.Load() >= ev.ID {
				return
			}
			runtime.Gosched()
		}
		d.note(ev)
	})
	r.Until(func() bool { // a stall of the machine can outlast the wait of one call
		id := r.Enqueue("mail", &rebase.EnqueueOptions{MaxAttempts: 1})
		defer returned.Store(id)
		r.Once("mail", nil, func(context.Context, *rebase.Job) error { return harness.ErrBoom })
		return slices.Contains(d.kinds(id), rebase.EventDead)
	}, "RunOnce waits for the event")
}

func waitsForEvents() bool {
	stacks := make([]byte, 8<<20)
	return bytes.Contains(stacks[:runtime.Stack(stacks, true)], []byte("rebase.(*events).flush"))
}
