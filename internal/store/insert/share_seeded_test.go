package insert_test

// Guarantee 1, for waves of concurrent calls. Each wave has cancellations, rejected jobs, cut connections and lost
// replies, and one fault that lasts.

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/test/faultnet"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

const (
	waveCallers = 40
	waveCalls   = 5 * waveCallers
	rejectEach  = 97
)

// A hang stops one connect or one connection until it ends.
type hang struct{ began, end chan struct{} }

// A storm makes waves of calls. The payload of each job is the number of its call.
type storm struct {
	*harness.Rig
	far   *harness.Rig
	proxy *faultnet.Proxy
	seed  uint64

	nextConnect, nextWrite atomic.Pointer[hang]

	answers   []answer
	impatient []bool
}

// A mutableConn becomes silent at the write that takes the storm's hang.
type mutableConn struct {
	net.Conn
	next   *atomic.Pointer[hang]
	silent atomic.Bool
}

func (c *mutableConn) Write(b []byte) (int, error) {
	if h := c.next.Swap(nil); h != nil {
		c.silent.Store(true)
		close(h.began)
		go func() {
			<-h.end
			_ = c.Close() // the driver may have closed it
		}()
	}
	if c.silent.Load() {
		return len(b), nil
	}
	return c.Conn.Write(b)
}

func newStorm(t *testing.T) *storm {
	s := &storm{Rig: harness.NewRig(t), seed: rand.Uint64()}
	t.Log("seed", s.seed)
	s.Exec(fmt.Sprintf(`alter table rebase.jobs add check (payload::int %% %d <> 0)`, rejectEach))
	s.far, s.proxy = s.BehindWith(func(c *pgxpool.Config) {
		harness.ExecMode(c)
		c.BeforeConnect = func(context.Context, *pgx.ConnConfig) error {
			if h := s.nextConnect.Swap(nil); h != nil {
				close(h.began)
				<-h.end
			}
			return nil
		}
		dial := c.ConnConfig.DialFunc
		c.ConnConfig.DialFunc = func(ctx context.Context, network, address string) (net.Conn, error) {
			conn, err := dial(ctx, network, address)
			if err != nil {
				return nil, err
			}
			return &mutableConn{Conn: conn, next: &s.nextWrite}, nil
		}
	})
	replies := rand.New(rand.NewPCG(s.seed, waveCallers))
	s.proxy.DropReplies(func(sent []byte) bool { return bytes.Contains(sent, []byte("unnest")) && replies.IntN(10) == 0 })
	return s
}

// wave begins the calls, and one of them first calls midway. The channel is closed when all have returned.
func (s *storm) wave(midway func()) <-chan struct{} {
	first := len(s.answers)
	s.answers = append(s.answers, make([]answer, waveCalls)...)
	s.impatient = append(s.impatient, make([]bool, waveCalls)...)
	chosen := first + waveCallers + int(s.seed%waveCallers)
	var all sync.WaitGroup
	for caller := first; caller < first+waveCallers; caller++ {
		all.Go(func() {
			random := rand.New(rand.NewPCG(s.seed, uint64(caller)))
			for n := caller; n < len(s.answers); n += waveCallers {
				if n == chosen {
					midway()
				}
				s.call(n, random)
			}
		})
	}
	done := make(chan struct{})
	go func() {
		all.Wait()
		close(done)
	}()
	return done
}

func (s *storm) call(n int, random *rand.Rand) {
	patience := time.Hour
	s.impatient[n] = random.IntN(5) == 0
	if s.impatient[n] {
		patience = time.Duration(random.IntN(5000)) * time.Microsecond
	}
	if random.IntN(200) == 0 {
		s.proxy.Cut()
	}
	ctx, cancel := context.WithTimeout(s.T.Context(), patience)
	defer cancel()
	enqueued, err := s.far.Q.Enqueue(ctx, "t", n, nil)
	s.answers[n] = answer{enqueued.ID, err}
}

// waveWithHang requires that a call that begins during the hang does not wait for its end.
func (s *storm) waveWithHang(next *atomic.Pointer[hang]) {
	h := &hang{began: make(chan struct{}), end: make(chan struct{})}
	done := s.wave(func() {
		next.Store(h)
		s.far.Pool.Reset() // so that connects follow
	})
	defer harness.Await(s.T, done)
	defer close(h.end)
	select {
	case <-done:
	case <-h.began:
		// In a full pool, the hanging share still accepts calls for up to a second. The second call begins after that.
		returns := s.callReturnsWithin(2*time.Second) || s.callReturnsWithin(harness.Patience)
		require.True(s.T, returns, "a later call has waited for the hanging connection")
	}
}

func (s *storm) callReturnsWithin(patience time.Duration) bool {
	ctx, cancel := context.WithTimeout(s.T.Context(), patience)
	defer cancel()
	_, _ = s.far.Q.Enqueue(ctx, "later", 1, nil) // its connection may be cut
	return ctx.Err() == nil
}

func (s *storm) waveWithLock() {
	lock := s.Begin(pgx.TxOptions{})
	_, err := lock.Exec(s.T.Context(), `lock rebase.jobs in share mode`)
	require.NoError(s.T, err)
	done := s.wave(func() {})
	awaitLongWaits(s.Rig, 1)
	require.NoError(s.T, lock.Rollback(s.T.Context()))
	harness.Await(s.T, done)
}

func TestEachCallHasAtMostOneJobAmongCancellationsRejectionsAndCutConnections(t *testing.T) {
	pgtest.InRaceCheck(t)
	t.Parallel()
	s := newStorm(t)
	s.waveWithHang(&s.nextConnect)
	s.waveWithHang(&s.nextWrite)
	s.waveWithLock()

	const twice = `select count(*) - count(distinct payload) from rebase.jobs where task = 't'`
	require.Zero(t, harness.Ask[int](s.Rig, twice), "no call has two jobs")
	jobs := harness.Ask[map[string]int64](s.Rig, `select coalesce(jsonb_object_agg(payload::text, id), '{}') from rebase.jobs where task = 't'`)
	require.NotEmpty(t, jobs)
	for n, a := range s.answers {
		if a.err == nil {
			require.Equal(t, jobs[strconv.Itoa(n)], a.id, "call %d", n)
			require.NotZero(t, a.id, "call %d", n)
		}
		if pg.SQLState(a.err) == "23514" {
			require.Zero(t, n%rejectEach, "call %d has got the rejection of another job", n)
		}
		if errors.Is(a.err, context.DeadlineExceeded) || errors.Is(a.err, context.Canceled) {
			require.True(t, s.impatient[n], "call %d has got the end of another context: %v", n, a.err)
		}
	}
}
