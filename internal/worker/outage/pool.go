package outage

// A worker has connections of its own, so it looks healthy while all its handlers wait for the queue's pool. That pool
// is stuck if it is full, has given out no connection for 30 s, and the server does not work for its connections.
// The watch never takes a connection of the pool.

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/pg/dial"
)

// StuckPool is the cause, for IsNews, of a pool that is stuck.
const StuckPool Refusal = "the pool is stuck"

// PoolInterval is the time between two calls of PoolWatch.Stuck. Only tests change it.
var PoolInterval = 5 * time.Second

// stillSamples is the number of intervals for which a stuck pool has not changed. The watch counts samples instead of
// seconds, so a frozen process is no evidence.
const stillSamples = 6

// A PoolWatch compares samples of a pool's statistics. It is not safe for concurrent use.
type PoolWatch struct {
	Pool *pgxpool.Pool

	acquires int64     // the pool's count at since
	since    time.Time // the last change of the pool, or the last query of the server
	still    int       // the samples after since
	stuck    bool      // a query of the server has found no cause, and the pool has not changed since
}

// Stuck takes a sample. While the pool is stuck, it reports true once in stillSamples calls.
func (w *PoolWatch) Stuck(ctx context.Context) bool {
	if w.moved() {
		w.stuck = false
		w.restart()
		return false
	}
	w.still++
	if w.still < stillSamples {
		return false
	}
	defer w.restart()
	busy := w.working(ctx) >= w.Pool.Stat().MaxConns()
	stuck := !busy && !w.moved() && ctx.Err() == nil
	w.stuck = w.stuck || stuck // other sessions can make one query report the pool as busy
	return stuck
}

// StaysStuck reports whether the pool has not recovered since Stuck has reported true.
func (w *PoolWatch) StaysStuck() bool { return w.stuck }

func (w *PoolWatch) moved() bool {
	s := w.Pool.Stat()
	return s.AcquiredConns() < s.MaxConns() || s.AcquireCount() != w.acquires
}

func (w *PoolWatch) restart() {
	w.acquires = w.Pool.Stat().AcquireCount()
	w.since = time.Now()
	w.still = 0
}

// workingSQL counts the transactions that are older than $1, and have run a statement within that time. A pool does not
// reveal the sessions that are in use, so it counts all those with this role and address. A statement that waits for
// its client also counts, because a long export or COPY does that most of the time.
const workingSQL = `
select count(*)::int
from pg_stat_activity a
where a.datname = current_database() and a.usename = session_user and a.client_addr is not distinct from inet_client_addr()
and a.backend_type = 'client backend' and a.xact_start < now() - $1::interval
and (a.state_change > now() - $1::interval or a.state = 'active' and a.wait_event_type is distinct from 'Lock')`

// working returns the number of long transactions that advance, or 0 if the server does not report it. It opens a
// connection, so that it delays neither claims nor results.
func (w *PoolWatch) working(ctx context.Context) (n int32) {
	session := pg.NewSession(pg.Schema{}, dial.Like(w.Pool, nil), func() {})
	defer session.Drop()
	recent := pg.Interval(time.Since(w.since) / 2)
	_ = session.Round(ctx, 10*time.Second, pg.Statement{SQL: workingSQL, Args: []any{recent}, Rows: pg.Scan(&n)})
	return n
}
