package database

import (
	"context"
	"time"

	"github.com/rebasejobs/rebase/internal/health"
	"github.com/rebasejobs/rebase/internal/pg"
)

// An operator judges a worker by the age of its last heartbeat, so the age must not depend on the clock of this host.

// Workers returns the workers that have one of the ids or hosts, and the time by the database's clock.
func (d *DB) Workers(ctx context.Context, ids, hosts []string) (list []health.Worker, now time.Time, err error) {
	ctx, cancel := d.Limit(ctx)
	defer cancel()
	pool := d.Pool
	if list, err = health.FindWorkers(ctx, pool, ids, hosts); err != nil {
		return nil, now, err
	}
	err = pool.Read(ctx, pg.Statement{SQL: `select now()`, Rows: pg.Scan(&now)})
	return list, now, err
}
