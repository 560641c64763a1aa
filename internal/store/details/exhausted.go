package details

import (
	"context"
	"sync/atomic"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/rebasejobs/rebase/internal/loop"
	"github.com/rebasejobs/rebase/internal/pg"
)

// Handlers that call a step while they hold a connection can exhaust the pool, and then all wait for each other. The
// application gets no connection until one of them gives up.
//
// A database that hangs also exhausts the pool, and a finished step must outlast that. The difference is that a
// statement of a step then holds a connection, which it will release without the help of any handler.

// Trips counts the statements of steps that hold a connection of a pool. The zero value is ready for use.
type Trips struct{ running atomic.Int64 }

func (t *Trips) run(ctx context.Context, pool pg.Pool, st pg.Statement) error {
	return pool.Pool.AcquireFunc(ctx, func(conn *pgxpool.Conn) error {
		t.running.Add(1)
		defer t.running.Add(-1)
		return pool.TripOn(ctx, conn, st)
	})
}

// awaitExhaustion reports whether the user's code holds all connections. It checks that at intervals of linger, and
// returns false when ctx ends.
func (t *Trips) awaitExhaustion(ctx context.Context, pool pg.Pool) bool {
	for {
		loop.Sleep(linger, ctx.Done())
		if ctx.Err() != nil {
			return false
		}
		if stat := pool.Pool.Stat(); stat.AcquiredConns() >= stat.MaxConns() && t.running.Load() == 0 {
			return true
		}
	}
}
