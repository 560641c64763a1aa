//go:build unix

// Many client connections enqueue through a transaction pooler that has few server connections,
// each a job at a time in a transaction of its own, while one worker drains by a direct address.
// Nothing may fail, and every job that an enqueue promised must run, once.

package fleet

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/child"
	"github.com/rebasejobs/rebase/internal/test/pgbouncer"
)

// An enqueuersResult is what part enqueuers came to.
type enqueuersResult struct {
	connections      int // connections of the server, as seen half-way
	enqueued, failed int64
	waits            []time.Duration // of each enqueue
	drained          *drained
}

func (b *bench) enqueuersRun(ctx context.Context) (*enqueuersResult, error) {
	dir, err := os.MkdirTemp("", "rebase-pooler-")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	p, err := pgbouncer.Start(ctx, pgbouncer.Config{Database: b.url, PoolSize: b.serverConns, Clients: b.clients + 20, Dir: dir})
	if err != nil {
		return nil, err
	}
	defer p.Close()
	if err := b.execAll(ctx, "truncate rebase.jobs, rebase.claims, rebase.paused"); err != nil {
		return nil, err
	}
	f, err := b.fleet(ctx, 1, workerConfig{Slots: b.slots})
	if err != nil {
		return nil, err
	}
	defer f.close()
	pool, err := b.connectAll(ctx, p.URL)
	if err != nil {
		return nil, err
	}
	defer pool.Close()
	r := new(enqueuersResult)
	if err := b.enqueueAll(ctx, pool, r); err != nil {
		return nil, err
	}
	if err := f.await(ctx, "the table to be empty", drainedSQL, taskNoop); err != nil {
		return nil, err
	}
	last, err := f.end(ctx)
	if err != nil {
		return nil, err
	}
	r.drained.runs = total(last).Runs
	err = b.pool.QueryRow(ctx, outcomeSQL, taskNoop, r.drained.began).
		Scan(&r.drained.jobs, &r.drained.succeeded, &r.drained.once, &r.drained.workers, &r.drained.took)
	if err != nil {
		return nil, err
	}
	if int64(r.drained.jobs) != r.enqueued {
		return nil, fmt.Errorf("%d enqueues were promised, %d jobs are in the table", r.enqueued, r.drained.jobs)
	}
	return r, r.drained.check()
}

// connectAll opens all client connections before anything is measured.
func (b *bench) connectAll(ctx context.Context, url string) (_ *pgxpool.Pool, err error) {
	config, err := pgxpool.ParseConfig(url)
	if err != nil {
		return nil, err
	}
	config.MaxConns = int32(b.clients)
	config.ConnConfig.DefaultQueryExecMode = pgx.QueryExecModeExec // prepared statements don't survive older poolers
	config.ConnConfig.ConnectTimeout = 30 * time.Second
	pool, err := pgxpool.NewWithConfig(ctx, config)
	if err != nil {
		return nil, err
	}
	var conns []*pgxpool.Conn
	for range b.clients {
		conn, err := pool.Acquire(ctx)
		if err != nil {
			for _, c := range conns {
				c.Release()
			}
			pool.Close()
			return nil, fmt.Errorf("client connection %d: %w", len(conns)+1, err)
		}
		conns = append(conns, conn)
	}
	for _, c := range conns {
		c.Release()
	}
	return pool, nil
}

// enqueueAll lets all clients enqueue until the time is up. None is cut short: a client that has
// begun an enqueue must receive its result.
func (b *bench) enqueueAll(ctx context.Context, pool *pgxpool.Pool, r *enqueuersResult) error {
	q := rebase.New(pool, &rebase.Options{Logger: quiet})
	waits := make([][]time.Duration, b.clients)
	var failed atomic.Int64
	var first atomic.Pointer[error]
	var all sync.WaitGroup
	began := time.Now()
	for i := range waits {
		all.Go(func() {
			for last := began; last.Sub(began) < b.enqueueFor && ctx.Err() == nil; {
				_, err := q.Enqueue(ctx, taskNoop, i, nil)
				now := time.Now()
				if err != nil {
					failed.Add(1)
					first.CompareAndSwap(nil, &err)
				} else {
					waits[i] = append(waits[i], now.Sub(last))
				}
				last = now
			}
		})
	}
	err := child.Pause(ctx, b.enqueueFor/2)
	if err == nil {
		err = b.pool.QueryRow(ctx, connectionsSQL, "").Scan(&r.connections)
	}
	all.Wait()
	r.drained = &drained{what: "enqueued jobs"}
	clockErr := b.pool.QueryRow(context.WithoutCancel(ctx), "select clock_timestamp()").Scan(&r.drained.began)
	r.waits, r.failed = slices.Concat(waits...), failed.Load()
	r.enqueued = int64(len(r.waits))
	if e := first.Load(); e != nil {
		err = errors.Join(err, fmt.Errorf("%d of %d enqueues failed, the first: %w", r.failed, r.failed+r.enqueued, *e))
	}
	return errors.Join(err, clockErr)
}
