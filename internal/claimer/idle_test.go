package claimer_test

// These tests check how often an idle worker polls. The plan of a day is computed, not waited
// for; what really goes over the wires is counted by the long test.

import (
	"context"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/internal/test/stepper"
)

const day = 24 * time.Hour

// waits returns the intervals between the next n polls that find nothing.
func waits(t *testing.T, p *Planner, n int) (all []time.Duration) {
	t.Helper()
	for range n {
		require.True(t, p.Look())
		p.Found(10)
		all = append(all, p.Wait())
		p.Now = p.Now.Add(p.Wait() - time.Nanosecond)
		require.False(t, p.Look(), "a poll before its time")
		p.Now = p.Now.Add(time.Nanosecond)
	}
	return all
}

const sec = time.Second

// 2 s, then twice as long each time, up to 30 s: 2,883 polls a day, not 43,200.
func TestWithoutListenLooksGetRarer(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	p := idlePlanner(r, &rebase.WorkerOptions{PollOnly: true})
	began := p.Now
	require.Equal(t, []time.Duration{2 * sec, 4 * sec, 8 * sec, 16 * sec, 30 * sec, 30 * sec}, waits(t, p, 6))
	looks := 6
	for ; !p.Now.After(began.Add(day)); looks++ {
		waits(t, p, 1)
	}
	require.Equal(t, 1+2883, looks, "the first, and those of the day")
}

// The poll interval can be chosen.
func TestThePollIntervalIsTheFirstWait(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	p := idlePlanner(r, &rebase.WorkerOptions{PollOnly: true, PollInterval: 5 * sec})
	require.Equal(t, []time.Duration{5 * sec, 10 * sec, 20 * sec, 30 * sec}, waits(t, p, 4))
}

// An EnqueueTx of this process, whose commit the worker cannot see, starts the quick polls
// again.
func TestAnEnqueueInATransactionStartsQuickLooks(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	p := idlePlanner(r, &rebase.WorkerOptions{PollOnly: true})
	waits(t, p, 6)
	p.Expect("a")
	p.Now = time.Now().Add(20 * time.Millisecond)
	ms := time.Millisecond
	require.Equal(t, []time.Duration{20 * ms, 40 * ms, 80 * ms, 160 * ms}, waits(t, p, 4))
	p.Expect("unserved")
	require.Equal(t, 320*ms, waits(t, p, 1)[0])
}

// Work that is found starts the quick polls again.
func TestWorkStartsTheSeriesAnew(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	w := r.Worker(&rebase.WorkerOptions{PollOnly: true, PollInterval: 200 * time.Millisecond})
	began := make(chan int64, 1)
	w.Register("a", func(_ context.Context, job *rebase.Job) error { began <- job.ID; return nil }, nil)
	r.Start(w)
	r.Until(func() bool { return stepper.Of(w).UntilLook() > 500*time.Millisecond }, "polls become less frequent")
	id := harness.One(t)(r.Elsewhere(rebase.Never).Enqueue(t.Context(), "a", nil, nil))
	require.Equal(t, id, harness.Await(t, began))
	r.Until(func() bool { d := stepper.Of(w).UntilLook(); return d > 0 && d <= 200*time.Millisecond }, "the series begins again")
}

// With a live LISTEN the worker polls every 30 s. Until no earlier transaction can still be
// open, it polls after 50, 100 and 200 ms.
func TestASleeperLooksEvery30Seconds(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	p := idlePlanner(r, nil)
	p.Sleep()
	ms := time.Millisecond
	require.Equal(t, []time.Duration{50 * ms, 100 * ms, 200 * ms, 400 * ms}, waits(t, p, 4))
	require.True(t, p.Look())
	p.Found(10)
	require.Equal(t, 800*ms, p.Wait(), "10 itself is open still")
	p.Now = p.Now.Add(p.Wait())
	require.True(t, p.Look())
	p.Found(12)
	require.Equal(t, 30*sec, p.Wait())
}

// All duties of an idle worker together are six round trips a minute, once those of
// the start are done.
func TestAnIdleWorkerPlansSixRoundTripsAMinute(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	w := r.Sleeper(nil, "a")
	var planned map[string]int
	r.Until(func() bool {
		planned = w.RoundTrips(2 * time.Minute)
		return planned["orphans"] == 0 && planned["purge"] == 0
	}, "the duties of the start are done")
	t.Logf("in two minutes: %v", planned)
	require.LessOrEqual(t, planned["look"], 4)
	require.LessOrEqual(t, planned["renew"], 4)
	require.LessOrEqual(t, planned["reap"], 2)
	require.LessOrEqual(t, planned["alive"], 2)
	require.LessOrEqual(t, planned["fire"], 1)
	delete(planned, "unserved") // sent together with each poll of the reaper, which postpones it
	all := 0
	for _, n := range planned {
		all += n
	}
	require.LessOrEqual(t, all, 12)
}

// A meter counts the writes of a connection: pgx sends a round trip with one.
type meter struct {
	net.Conn
	writes *atomic.Int64
}

func (m meter) Write(b []byte) (int, error) {
	m.writes.Add(1)
	return m.Conn.Write(b)
}

// This test counts what a sleeping worker really sends in 40 s.
func TestAnIdleWorkerSendsLittle(t *testing.T) {
	t.Parallel()
	if !harness.Long() {
		t.Skip("takes a minute: set REBASE_LONG=1")
	}
	var writes atomic.Int64
	r := harness.NewRigOn(t, pgtest.NewWith(t, func(c *pgxpool.Config) {
		c.ConnConfig.DialFunc = func(ctx context.Context, network, address string) (net.Conn, error) {
			conn, err := new(net.Dialer).DialContext(ctx, network, address)
			return meter{conn, &writes}, err
		}
	}))
	w := r.Sleeper(nil, "a")
	r.Until(func() bool { return w.RoundTrips(time.Minute)["orphans"] == 0 }, "the duties of the start are done")
	before := writes.Load()
	harness.Pause(40 * time.Second)
	n := writes.Load() - before
	t.Logf("%d in 40 s", n)
	require.LessOrEqual(t, n, int64(6), "two polls, two renewals, one sign of life, one for the reaper")
}

// Guarantee: no wake-up is lost. A poll may have passed the task of a wake that comes before the poll ends.
func TestAWakeDuringAPollLeadsToAClaimOfAllTasks(t *testing.T) {
	t.Parallel()
	w := harness.NewRig(t).Worker(nil)
	w.Register("a", harness.Succeed, nil)
	w.Register("b", harness.Succeed, nil)
	require.ElementsMatch(t, []string{"a", "b"}, NewPlanner(w).WokenFor("b"))
}

// idlePlanner returns the planner of a worker with the task "a".
func idlePlanner(r *harness.Rig, opts *rebase.WorkerOptions) *Planner {
	w := r.Worker(opts)
	w.Register("a", harness.Succeed, nil)
	return NewPlanner(w)
}
