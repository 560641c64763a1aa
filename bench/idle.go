package main

// The cost of idle workers: 50 workers in one process without jobs. Each system uses its default poll intervals, because
// shorter ones would improve its latency and cause more polls. Each worker has three connections. Half a minute includes at
// least one poll of each system. A worker has 5 slots, and is the object that a service creates once, such as a River
// client or a gue pool. CPU time is read from /proc, so the server must run on this machine.
//
// The server counts the transactions. A backend reports its own at most ten seconds late, so the error at the end is
// compensated by the error at the beginning. The start of 50 workers takes seconds and thousands of transactions, so idleSettle
// must cover both the start and that delay.

import (
	"context"
	"errors"
	"time"

	"github.com/rebasejobs/rebase/bench/internal/server"
	"github.com/rebasejobs/rebase/bench/internal/systems"
)

const (
	idleWorkers = 50
	idleSlots   = 5
	idleSettle  = 25 * time.Second
	idleFor     = 30 * time.Second
)

var idle = &scenario{
	name:    "idle",
	about:   "50 idle workers in one process for 30 s: transactions a second at the server; .client, .server: CPU time in 30 s",
	asks:    "What do idle workers cost?",
	systems: systems.BulkQueues,
	run: func(ctx context.Context, t *trial) (err error) {
		if err := t.db.Empty(ctx); err != nil {
			return err
		}
		if err := t.db.Settle(ctx); err != nil {
			return err
		}
		c, err := t.system.StartChild(ctx, t.db.URL)
		if err != nil {
			return err
		}
		defer c.Close()
		if err := c.Work(ctx, systems.Worker{Slots: idleSlots, Workers: idleWorkers, Idle: true}, func(int64) {}); err != nil {
			return err
		}
		defer func() {
			_, stopErr := c.Stop()
			err = errors.Join(err, stopErr)
		}()
		return t.watchIdle(ctx, c)
	},
}

// An expense is the total of the costs until a time.
type expense struct {
	at             time.Time
	transactions   float64
	client, server time.Duration
}

func (t *trial) watchIdle(ctx context.Context, c *systems.Child) error {
	part := min(t.scale(), 1)
	if err := pause(ctx, max(time.Duration(float64(idleSettle)*part), time.Second)); err != nil {
		return err
	}
	before, err := t.expense(ctx, c)
	if err != nil {
		return err
	}
	if err := pause(ctx, max(time.Duration(float64(idleFor)*part), 2*time.Second)); err != nil {
		return err
	}
	after, err := t.expense(ctx, c)
	if err != nil {
		return err
	}
	took := after.at.Sub(before.at).Seconds()
	share := idleFor.Seconds() / took
	t.measured("", (after.transactions-before.transactions)/took, "tx/s")
	t.measured("client", (after.client-before.client).Seconds()*share, "CPU_s")
	t.measured("server", (after.server-before.server).Seconds()*share, "CPU_s")
	return nil
}

func (t *trial) expense(ctx context.Context, c *systems.Child) (e expense, err error) {
	var backend int
	e.at = time.Now()
	err = t.admin.QueryRow(ctx, `
select pg_backend_pid(), (xact_commit + xact_rollback)::float8
from pg_stat_database
where datname = $1`, t.db.Admin.Config().Database).Scan(&backend, &e.transactions)
	if err != nil {
		return e, err
	}
	if e.client, err = server.ProcessTime(c.PID()); err != nil {
		return e, err
	}
	e.server, err = server.CPUTime(backend)
	return e, err
}

func pause(ctx context.Context, d time.Duration) error {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}
