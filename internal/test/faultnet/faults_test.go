// These tests check the effect of faults on the bytes of open connections. The hammer at the
// end checks the package's invariant under all faults at the same time: the bytes that arrive
// are a prefix of those that were sent.
package faultnet_test

import (
	"bytes"
	"encoding/binary"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/test/faultnet"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func TestStallHoldsBytesBothWaysAndLosesNone(t *testing.T) {
	pgtest.InLong(t)
	t.Parallel()
	var toClient atomic.Pointer[net.Conn]
	received := make(chan string, 8)
	s := serve(t, "tcp", "127.0.0.1:0", func(c net.Conn) {
		toClient.Store(&c)
		b := make([]byte, 64)
		for n, err := c.Read(b); err == nil; n, err = c.Read(b) {
			received <- string(b[:n])
		}
		received <- "end"
	})
	p := proxyTo(t, s.addr)
	c := dial(t, p)
	send(t, c, "before")
	require.Equal(t, "before", <-received)
	p.Stall(true)
	p.Stall(true) // twice is once
	send(t, c, "up")
	send(t, *toClient.Load(), "down")
	expectNothing(t, c)
	require.NoError(t, c.CloseWrite())
	expectNothing(t, c)
	require.Empty(t, received, "neither the bytes nor the close got through")
	require.Equal(t, 1, p.Conns())
	p.Stall(false)
	expect(t, c, "down")
	require.Equal(t, "up", <-received)
	require.Equal(t, "end", <-received)
}

func TestStallHoldsNewConnectionsToo(t *testing.T) {
	pgtest.InLong(t)
	t.Parallel()
	p, _ := proxied(t)
	p.Stall(true)
	c := dial(t, p)
	send(t, c, "ping")
	expectNothing(t, c)
	p.Stall(false)
	expect(t, c, "ping")
}

func TestStallIsFeltByTheSender(t *testing.T) {
	pgtest.InLong(t)
	t.Parallel()
	p, _ := proxied(t)
	c := dial(t, p)
	ping(t, c)
	p.Stall(true)
	require.NoError(t, c.SetWriteDeadline(time.Now().Add(5*quiet)))
	n, err := c.Write(make([]byte, 64<<20))
	require.ErrorIs(t, err, os.ErrDeadlineExceeded, "%d bytes went into a stalled connection", n)
	p.Cut() // works in a stall
	require.Zero(t, p.Conns())
}

func TestBlackHoleSwallowsBytesAndClosesWithoutATrace(t *testing.T) {
	pgtest.InLong(t)
	t.Parallel()
	p, s := proxied(t)
	c, gone := dial(t, p), dial(t, p)
	ping(t, c)
	ping(t, gone)
	p.BlackHole(true)
	require.NoError(t, c.SetWriteDeadline(time.Now().Add(patience)))
	send(t, c, string(make([]byte, 16<<20))) // more than all buffers: it is being read
	expectNothing(t, c)
	require.NoError(t, gone.Close())
	fresh := dial(t, p)
	eventually(t, "half-open ones and the new one are all there", func() bool { return p.Conns() == 3 })
	send(t, fresh, "ping")
	expectNothing(t, fresh)
	require.EqualValues(t, 2, s.live.Load(), "half-open: the server doesn't know that its client has gone")
	require.EqualValues(t, 2, s.accepted.Load(), "a new connection doesn't reach the server")
	require.Equal(t, 3, p.Conns())
	p.BlackHole(false)
	send(t, c, "ping")
	expectNothing(t, c) // a stream with a gap doesn't go on
	ping(t, dial(t, p))
	p.Cut()
	expectReset(t, c)
	expectReset(t, fresh)
	eventually(t, "the server has seen it", func() bool { return s.live.Load() == 0 })
}

func TestBlackHoleHidesTheServersDeathFromTheClient(t *testing.T) {
	pgtest.InLong(t)
	t.Parallel()
	p, s := proxied(t)
	c := dial(t, p)
	ping(t, c)
	p.BlackHole(true)
	s.reset()
	expectNothing(t, c)
	require.Equal(t, 1, p.Conns())
	require.NoError(t, c.Close())
	eventually(t, "both sides have gone", func() bool { return p.Conns() == 0 })
}

// A halfCloser gives a connection in memory the CloseWrite of a socket.
type halfCloser struct{ net.Conn }

func (c halfCloser) CloseWrite() error { return c.Close() }

// travelTime returns the time that the pieces need for one direction of a proxy, by the clock of a bubble.
func travelTime(t *testing.T, pieces int) (took time.Duration) {
	synctest.Test(t, func(t *testing.T) {
		sender, src := net.Pipe()
		dst, receiver := net.Pipe()
		go faultnet.Delayed(oneWay, src, halfCloser{dst})
		go func() {
			_, _ = sender.Write(make([]byte, pieces<<16)) // the receiver counts the bytes
			_ = sender.Close()
		}()
		start := time.Now()
		n, err := io.Copy(io.Discard, receiver)
		require.NoError(t, err)
		require.EqualValues(t, pieces<<16, n)
		took = time.Since(start)
	})
	return took
}

// BenchmarkRoundTrip measures how late the timers of a real machine are.
func TestDelayIsExactToWithinAMillisecondEachWay(t *testing.T) {
	pgtest.InLong(t)
	t.Parallel()
	require.Equal(t, oneWay-early, travelTime(t, 1))
	p, _ := proxied(t)
	p.Delay(oneWay)
	c := dial(t, p)
	for range 10 {
		start := time.Now()
		ping(t, c)
		require.GreaterOrEqual(t, time.Since(start), 2*(oneWay-early))
	}
}

// The proxy reads pieces of at most 64 KiB.
func TestDelayKeepsBandwidthAndOrder(t *testing.T) {
	pgtest.InLong(t)
	t.Parallel()
	p, _ := proxied(t)
	p.Delay(20 * oneWay)
	c := dial(t, p)
	const pieces = 64
	want := make([]byte, 0, pieces<<16)
	for i := range uint64(cap(want) / 8) {
		want = binary.LittleEndian.AppendUint64(want, i)
	}
	require.NoError(t, c.SetReadDeadline(time.Now().Add(patience)))
	var wg sync.WaitGroup
	start := time.Now()
	wg.Go(func() {
		_, _ = c.Write(want)
		_ = c.CloseWrite()
	})
	got, err := io.ReadAll(c)
	elapsed := time.Since(start)
	wg.Wait()
	require.NoError(t, err)
	require.True(t, bytes.Equal(want, got), "%d bytes of %d came back, or out of order", len(got), len(want))
	require.GreaterOrEqual(t, elapsed, 2*(20*oneWay-early))
	require.Equal(t, travelTime(t, 1), travelTime(t, pieces), "the delay is paid once, not for each piece")
}

func TestWhatAServerSentBeforeItDiedArrivesBeforeTheReset(t *testing.T) {
	pgtest.InLong(t)
	t.Parallel()
	s := serve(t, "tcp", "127.0.0.1:0", func(c net.Conn) {
		_, _ = io.ReadFull(c, make([]byte, 4))
		_, _ = c.Write([]byte("fatal"))
		_, _ = io.ReadFull(c, make([]byte, 4))
		_ = c.(*net.TCPConn).SetLinger(0)
	})
	p := proxyTo(t, s.addr)
	p.Delay(oneWay)
	c := dial(t, p)
	send(t, c, "ping")
	send(t, c, "ping")
	expect(t, c, "fatal")
	expectReset(t, c)
}

// All faults at random, by many clients: whatever each gets back is a prefix of what it sent, and nothing is left over.
func TestUnderAnyMixOfFaultsStreamsArePrefixes(t *testing.T) {
	pgtest.InLong(t)
	t.Parallel()
	seed := rand.Uint64()
	t.Logf("seed %d", seed)
	p, s := proxied(t)
	var clients sync.WaitGroup
	var complete, hurry atomic.Int64
	hurry.Store(int64(quiet)) // in the hole nothing ever comes
	stop := make(chan struct{})
	for range 4 {
		clients.Go(func() {
			for {
				select {
				case <-stop:
					return
				default:
				}
				if prefixRoundTrip(t, p, time.Duration(hurry.Load())) {
					complete.Add(1)
				}
			}
		})
	}
	r := rand.New(rand.NewPCG(seed, 0))
	for range 150 {
		seen := p.Accepted()
		misbehave(p, r)
		eventually(t, "the clients go on", func() bool { return p.Accepted() > seen })
	}
	p.Stall(false)
	p.BlackHole(false)
	p.Refuse(false)
	p.Delay(0)
	p.DropReplies(nil)
	hurry.Store(int64(patience))
	p.Cut()
	done := complete.Load()
	eventually(t, "it works again when the faults are over", func() bool { return complete.Load() > done+4 })
	close(stop)
	clients.Wait()
	eventually(t, "no connection is left over", func() bool { return p.Conns() == 0 && s.live.Load() == 0 })
}

func misbehave(p *faultnet.Proxy, r *rand.Rand) {
	on := r.IntN(2) == 0
	switch r.IntN(6) {
	case 0:
		p.Cut()
	case 1:
		p.Refuse(on)
	case 2:
		p.Stall(on)
	case 3:
		p.BlackHole(on)
	case 4:
		p.Delay(time.Duration(r.IntN(2000)) * time.Microsecond)
	case 5:
		p.DropReplies(func(b []byte) bool { return b[0] == 0 })
	}
}

// prefixRoundTrip reports whether all came back; that it was right is asserted.
func prefixRoundTrip(t *testing.T, p *faultnet.Proxy, limit time.Duration) bool {
	c, err := net.Dial("tcp", p.Addr())
	if err != nil {
		return false
	}
	defer func() { _ = c.Close() }()
	_ = c.SetDeadline(time.Now().Add(limit))
	want := make([]byte, 200_000)
	for i := range want {
		want[i] = byte(i * 7 >> 3)
	}
	var wg sync.WaitGroup
	wg.Go(func() {
		_, _ = c.Write(want)
		_ = c.(*net.TCPConn).CloseWrite()
	})
	got, err := io.ReadAll(c)
	wg.Wait()
	if !bytes.HasPrefix(want, got) {
		t.Errorf("%d bytes came back that are no prefix of what was sent", len(got))
	}
	return err == nil && len(got) == len(want)
}
