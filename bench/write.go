package main

// A request of an application: it inserts a row, and enqueues the row's job atomically. The database is a millisecond
// away, as a managed one often is, and each caller has a connection. No worker runs.
//
// A transaction needs four round trips: begin, the row, the job and commit. rebase's EnqueueInBatch needs one. gue and
// River have no such call, but a hand-written insert into their tables could also join a batch. River adds a fifth round
// trip, for a notification, once in each FetchCooldown.
//
// A timer can be late, so .delay reports the mean delay that the round trips really had, and .trips their number.

import (
	"context"
	"fmt"
	"time"

	"github.com/rebasejobs/rebase/bench/internal/systems"
)

var write = &scenario{
	name:    "write",
	about:   "a row and its job for 3 s from 1 and 16 callers, over a round trip of 1 ms; rebase in a pgx.Batch, the others and .tx in a transaction",
	asks:    "How fast are a write and its job, if the database is 1 ms away?",
	systems: append([]*systems.System{systems.RiverDefaults}, systems.Queues...),
	setup: func(ctx context.Context, t *trial) error {
		_, err := t.db.Admin.Exec(ctx, systems.CreateOrdersSQL)
		return err
	},
	run: func(ctx context.Context, t *trial) error {
		for _, callers := range []int{1, 16} {
			part := fmt.Sprint(callers)
			if _, ok := t.db.Client.(systems.BatchWriter); ok {
				if err := t.measureWrites(ctx, part, writingInBatch, callers); err != nil {
					return err
				}
			}
			if t.system == systems.Rebase {
				part += ".tx"
			}
			if err := t.measureWrites(ctx, part, writingInTx, callers); err != nil {
				return err
			}
		}
		return nil
	},
}

func writingInBatch(c systems.Client) enqueuer { return c.(systems.BatchWriter).WriteInBatch }

func writingInTx(c systems.Client) enqueuer { return c.(systems.Writer).WriteInTx }

func (t *trial) measureWrites(ctx context.Context, part string, how func(systems.Client) enqueuer, callers int) error {
	if _, err := t.db.Admin.Exec(ctx, `truncate orders`); err != nil {
		return err
	}
	if err := t.db.Prepare(ctx, 0, 0); err != nil {
		return err
	}
	address, err := systems.Distant(t.db.URL)
	if err != nil {
		return err
	}
	c, err := t.system.Open(ctx, address, callers)
	if err != nil {
		return err
	}
	defer c.Close()
	limit := t.enqueueTime()
	if _, err := enqueueFrom(ctx, how(c), callers, limit/5); err != nil { // prepares the statements
		return err
	}
	before, err := t.ordersWithJobs(ctx)
	if err != nil {
		return err
	}
	systems.TakeDelays()
	rate, err := enqueueFrom(ctx, how(c), callers, limit)
	if err != nil {
		return err
	}
	trips, delay := systems.TakeDelays()
	after, err := t.ordersWithJobs(ctx)
	if err != nil {
		return err
	}
	t.measured(part, rate, "jobs/s")
	t.measured(part+".trips", float64(trips)/float64(after-before), "a_job")
	t.measured(part+".delay", float64(delay)/float64(trips)/float64(time.Millisecond), "ms")
	return nil
}

// ordersWithJobs returns the number of orders, or an error if that of the jobs differs.
func (t *trial) ordersWithJobs(ctx context.Context) (orders int64, err error) {
	var jobs int64
	err = t.db.Admin.QueryRow(ctx, `select (select count(*) from orders), count(*) from `+t.db.Tables()[0]).Scan(&orders, &jobs)
	if err == nil && jobs != orders {
		err = fmt.Errorf("%d orders have %d jobs", orders, jobs)
	}
	return orders, err
}
