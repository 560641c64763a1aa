package systems

// Connections to a database that is a millisecond away. Each request waits for the whole round trip before it is sent.
// The CPU time of a proxy would burden a system with four round trips more than a system with one.

import (
	"context"
	"errors"
	"net"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
)

const (
	distantName = "bench-distant" // the application_name of such connections
	roundTrip   = time.Millisecond
)

// Distant returns the address for connections whose round trips take a millisecond longer.
func Distant(address string) (string, error) { return withApplicationName(address, distantName) }

var delayedRequests, delayedNanoseconds atomic.Int64

// TakeDelays returns the number of requests on distant connections since its last call, and their total delay.
func TakeDelays() (requests int64, total time.Duration) {
	return delayedRequests.Swap(0), time.Duration(delayedNanoseconds.Swap(0))
}

func dialDistant(dial pgconn.DialFunc) pgconn.DialFunc {
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := dial(ctx, network, address)
		if err != nil {
			return nil, err
		}
		timer, err := newPreciseTimer()
		if err != nil {
			return nil, errors.Join(err, conn.Close())
		}
		return distantConn{conn, timer}, nil
	}
}

type distantConn struct {
	net.Conn
	timer preciseTimer
}

func (c distantConn) Close() error { return errors.Join(c.Conn.Close(), c.timer.Close()) }

// Write delays a request. pgx sends each request, even a batch, with one call.
func (c distantConn) Write(request []byte) (int, error) {
	began := time.Now()
	if err := c.timer.sleep(roundTrip); err != nil {
		return 0, err
	}
	delayedRequests.Add(1)
	delayedNanoseconds.Add(int64(time.Since(began)))
	return c.Conn.Write(request)
}
