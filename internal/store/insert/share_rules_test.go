package insert_test

// The places of statements, the limits of a share, and what follows an error, on the simulated server.

import (
	"context"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/test/harness"
)

const (
	instant = time.Nanosecond // a gap that only puts calls in order
	patient = time.Hour
	ms      = time.Millisecond
)

// simulate runs the test with a service of sixteen connections.
func simulate(t *testing.T, configure func(*pgxpool.Config), test func(*testing.T, *service)) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) { test(t, newService(t, 2*alone, configure)) })
}

// burst begins calls while the pool is full. The first ones go alone, and the n others share.
func (s *service) burst(n int) {
	release := s.holdPool()
	s.call(alone+n, instant, patient)
	time.Sleep(placeWait + ms)
	release()
}

// beginCrowd makes the next calls count as a crowd, in which all places are free.
func (s *service) beginCrowd() {
	s.with(func() { s.commit = ms })
	s.call(alone+1, instant, patient)
	s.running.Wait()
}

// shares returns the size of each statement with several jobs.
func (s *service) shares() (sizes []int) {
	s.with(func() {
		for _, st := range s.statements {
			if len(st.calls) > 1 {
				sizes = append(sizes, len(st.calls))
			}
		}
	})
	return sizes
}

// starts returns the times at which the statements of f have begun, in whole milliseconds.
func (s *service) starts(f func()) (starts []int) {
	s.with(func() { s.statements = nil })
	began := time.Now()
	f()
	s.running.Wait()
	s.with(func() {
		for _, st := range s.statements {
			starts = append(starts, int(st.at.Sub(began)/ms))
		}
	})
	return starts
}

// requireFresh requires that earlier calls have left no count, place or share behind, and that calls still share.
func (s *service) requireFresh() {
	s.with(func() { s.behaviour = behaviour{commit: ms} })
	starts := s.starts(func() {
		s.call(alone+2, instant, patient)
		time.Sleep(5 * ms) // they have returned, but the crowd lasts
		s.call(4, instant, patient)
	})
	require.Equal(s.t, append(make([]int, alone), 1, 5, 5, 6), starts)
}

func TestEightCallsGoAloneAndACrowdHasTwoQuickPlaces(t *testing.T) {
	simulate(t, nil, func(t *testing.T, s *service) {
		for range 2 {
			s.requireFresh()
			time.Sleep(20 * ms) // the crowd ends
		}
	})
}

func TestOnlyAsManyCallsGoAloneAsThePoolHasConnections(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newService(t, 4, nil)
		s.with(func() { s.commit = ms })
		s.call(10, instant, patient)
		require.Zero(t, s.outcome().Failed)
		require.Equal(t, []int{6}, s.shares())
	})
}

func TestSlowCommitsQuicklyGetHalfOfThePoolButAtMostEightConnections(t *testing.T) {
	t.Parallel()
	for conns, want := range map[int32][]int{
		10: {0, 0, 2, 4, 6, 56},
		40: {0, 0, 2, 4, 6, 8, 10, 12, 62},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := newService(t, conns, nil)
			s.beginCrowd()
			s.with(func() { s.commit = time.Second })
			require.Equal(t, want, s.starts(func() { s.call(150, ms/10+instant, patient) }))
		})
	}
}

func TestACallInACrowdTakesAFreePlaceOnlyIfNoShareAcceptsIt(t *testing.T) {
	for name, patience := range map[string]time.Duration{"the places stay taken": patient, "the places become free": placeWait} {
		t.Run(name, func(t *testing.T) {
			simulate(t, nil, func(t *testing.T, s *service) {
				s.beginCrowd()
				release := s.holdPool()
				s.call(2, instant, patience)
				s.call(10, instant, patient)
				s.call(10, 10*ms, patient)
				release()
				s.running.Wait()
				require.Equal(t, []int{20}, s.shares())
			})
		})
	}
}

func TestAPoolIsAlsoFullWhileAllItsConnectionsAreDialled(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const conns = 4
		s := newService(t, conns, func(c *pgxpool.Config) { c.ConnConfig.ConnectTimeout = time.Second })
		s.with(func() { s.hangingDials = conns })
		s.pool.Reset()
		s.call(conns+10, placeWait+ms, patient)
		require.Equal(t, conns, s.outcome().Failed)
		require.Equal(t, []int{10}, s.shares())
	})
}

// If it entered, a share could get its connection before the call has left, and would insert the job.
func TestACallWhoseContextHasEndedIsNoPartOfACrowd(t *testing.T) {
	simulate(t, nil, func(t *testing.T, s *service) {
		s.with(func() { s.commit = ms })
		s.call(alone, instant, patient)
		s.call(1, 5*ms, 0)
		s.call(alone, instant, patient)
		require.Equal(t, 1, s.outcome().Failed)
		require.Empty(t, s.shares())
	})
}

func TestSharesOfAtMost500JobsBeginInTheOrderOfTheirCalls(t *testing.T) {
	simulate(t, nil, func(t *testing.T, s *service) {
		s.with(func() { s.commit = time.Second })
		starts := s.starts(func() {
			s.call(alone+4*500, instant, patient)
			s.call(2, placeWait+ms, patient) // the first share begins between these two
		})
		require.Equal(t, []int{50, 100, 150, 200, 250}, starts[alone:])
		require.Zero(t, s.outcome().Failed)
		require.Equal(t, []int{500, 500, 500, 500, 2}, s.shares())
		require.True(t, slices.IsSorted(s.jobs[alone:]))
		s.requireFresh()
	})
}

func TestAShareWhoseCallsHaveAllEndedSendsNothingAndStopsNoOther(t *testing.T) {
	for name, patience := range map[string]time.Duration{
		"before its turn":       ms,
		"before its place":      placeWait + 10*ms,
		"before its connection": 3 * placeWait,
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, nil, func(t *testing.T, s *service) {
				release := s.holdPool()
				s.call(alone+500, instant, patient)
				s.call(500, instant, patience)
				s.call(2, instant, patient)
				time.Sleep(4 * placeWait)
				release()
				o := s.outcome()
				require.Equal(t, 500, o.Failed)
				require.Zero(t, o.LeftBehind)
				for _, r := range s.calls[alone+500:][:500] {
					require.ErrorIs(t, r.err, context.DeadlineExceeded)
					require.ErrorContains(t, r.err, "rebase: enqueue: ")
					require.Equal(t, patience, r.took)
				}
				s.requireFresh()
			})
		})
	}
}

// A slowAcquire delays the return of each failed wait for the pool.
type slowAcquire struct{ harness.Deadlines }

func (*slowAcquire) TraceAcquireEnd(_ context.Context, _ *pgxpool.Pool, data pgxpool.TraceAcquireEndData) {
	if data.Err != nil {
		time.Sleep(time.Second)
	}
}

func TestTheLastCallOfAShareWaitsForItsEndAndNoCallJoinsItMeanwhile(t *testing.T) {
	slowly := func(c *pgxpool.Config) { c.ConnConfig.Tracer = new(slowAcquire) }
	simulate(t, slowly, func(t *testing.T, s *service) {
		release := s.holdPool()
		s.call(alone, instant, patient)
		s.call(1, 200*ms, 100*ms)
		s.call(2, instant, patient)
		time.Sleep(2 * time.Second)
		release()
		require.Equal(t, 1, s.outcome().Failed)
		require.Equal(t, 100*ms+time.Second, s.calls[alone].took)
		require.Equal(t, []int{2}, s.shares())
	})
}

func TestTheCallsOfAFailedStatementGoAloneOnlyIfItHasInsertedNothing(t *testing.T) {
	for name, c := range map[string]struct {
		reply  *pgproto3.ErrorResponse
		undone bool
	}{
		"a rejection":           {serverError("ERROR", "23514"), true},
		"an unknown completion": {serverError("ERROR", "40003"), false},
		"a lost connection":     {serverError("ERROR", "08006"), false},
		"the end of a session":  {serverError("FATAL", "XX000"), false},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, nil, func(t *testing.T, s *service) {
				s.with(func() { s.sharedErrors = append(s.sharedErrors, c.reply) })
				s.burst(10)
				o := s.outcome()
				require.Equal(t, []int{10}, s.shares())
				if c.undone {
					require.Zero(t, o.Failed)
				} else {
					require.Zero(t, o.Repeated)
					for _, r := range s.calls[alone:] {
						harness.RequireState(t, r.err, c.reply.Code)
						require.ErrorContains(t, r.err, "rebase: enqueue: ")
					}
				}
				s.requireFresh()
			})
		})
	}
}

func TestAShareWithoutAConnectionFailsOnlyItsOwnCalls(t *testing.T) {
	simulate(t, nil, func(t *testing.T, s *service) {
		release := s.holdPool()
		s.call(alone+10, instant, patient)
		time.Sleep(placeWait + ms)
		s.with(func() { s.refusesDials = true })
		s.pool.Reset()
		release()
		s.running.Wait()
		for _, r := range s.calls {
			require.ErrorIs(t, r.err, errRefused)
		}
		s.requireFresh()
	})
}

// A panickyTracer panics at the first shared statement.
type panickyTracer struct{ once sync.Once }

func (p *panickyTracer) TraceQueryStart(ctx context.Context, _ *pgx.Conn, data pgx.TraceQueryStartData) context.Context {
	if isShared(data.SQL) {
		p.once.Do(func() { panic(harness.ErrBoom) })
	}
	return ctx
}

func (*panickyTracer) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData) {}

// An HTTP server recovers from the panic of a request, but a panic in the goroutine of a share would end the process.
func TestThePanicOfATracerReachesEachCallOfTheShare(t *testing.T) {
	simulate(t, func(c *pgxpool.Config) { c.ConnConfig.Tracer = new(panickyTracer) }, func(t *testing.T, s *service) {
		s.burst(10)
		require.Equal(t, 10, s.outcome().Failed)
		for _, r := range s.calls[alone:] {
			require.Equal(t, harness.ErrBoom, r.panic)
		}
		s.requireFresh()
	})
}

func TestCallsThatHaveWaitedForTheTableShareOnceMoreAndThenGoAlone(t *testing.T) {
	simulate(t, harness.ExecMode, func(t *testing.T, s *service) {
		s.with(func() { s.roundTrip = 20 * ms }) // so that the second lock comes before the second statement
		lock := func() { s.with(func() { s.lockedUntil = time.Now().Add(time.Second) }) }
		lock()
		s.call(alone+40, instant, patient)
		time.Sleep(time.Second + 5*ms)
		lock()
		require.Zero(t, s.outcome().Failed)
		require.Len(t, s.shares(), 2)
		s.requireFresh()
	})
}

func TestAStatementThatHasBrieflyWaitedForTheTableIsNotRepeated(t *testing.T) {
	simulate(t, harness.ExecMode, func(t *testing.T, s *service) {
		s.with(func() { s.lockedUntil = time.Now().Add(placeWait + 240*ms) })
		s.call(alone+10, instant, patient)
		require.Zero(t, s.outcome().Repeated)
	})
}

func TestASlowPreparationIsNotRepeatedForACallThatHasLeftBeforeIt(t *testing.T) {
	simulate(t, nil, func(t *testing.T, s *service) {
		s.with(func() { s.roundTrip = 300 * ms })
		s.call(alone+10, instant, patient)
		s.call(1, instant, ms)
		o := s.outcome()
		require.Equal(t, 1, o.Failed)
		require.Zero(t, o.Repeated)
	})
}

// Its call can cancel it, as if it went alone.
func TestTheOnlyJobOfAShareIsSentOnceHoweverLongItWaits(t *testing.T) {
	simulate(t, harness.ExecMode, func(t *testing.T, s *service) {
		s.with(func() { s.lockedUntil = time.Now().Add(time.Second) })
		s.call(alone+1, instant, patient)
		require.Equal(t, alone+1, s.outcome().Statements)
	})
}

func TestAfterATriggerIsFoundNoCallShares(t *testing.T) {
	for name, c := range map[string]struct {
		errors []*pgproto3.ErrorResponse
		shares int
	}{
		"at the first query":   {nil, 1},
		"after a failed query": {[]*pgproto3.ErrorResponse{serverError("ERROR", "57014")}, 2},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, nil, func(t *testing.T, s *service) {
				s.with(func() { s.behaviour = behaviour{commit: ms, hasTrigger: true, triggerErrors: c.errors} })
				for range 2 {
					s.burst(40)
					require.Zero(t, s.outcome().Failed)
					require.Len(t, s.shares(), c.shares)
				}
			})
		})
	}
}
