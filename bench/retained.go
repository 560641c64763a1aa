package main

// A table with five million finished jobs. The rate without them is measured in a second database in the same round.
// Systems that delete finished jobs are skipped.

import (
	"context"

	"github.com/rebasejobs/rebase/bench/internal/server"
	"github.com/rebasejobs/rebase/bench/internal/systems"
)

const retainedJobs = 5_000_000

var retained = &scenario{
	name:    "retained",
	about:   "the drain over 5,000,000 finished jobs; .clean without them, .share of it",
	asks:    "Do finished jobs that are kept slow it down?",
	systems: append([]*systems.System{systems.Ceiling}, systems.BulkQueues...),
	tuned:   true,
	warm:    true,
	setup: func(ctx context.Context, t *trial) (err error) {
		r, ok := t.db.Client.(systems.Retainer)
		if !ok {
			return systems.ErrUnsupported
		}
		if t.other, err = server.NewDatabase(ctx, t.admin, "retained.clean", t.system, t.conns()); err != nil {
			return err
		}
		return r.Retain(ctx, t.scaled(retainedJobs))
	},
	run: func(ctx context.Context, t *trial) error {
		n := t.scaled(drainJobs)
		rates := map[*server.Database]float64{}
		order := []*server.Database{t.db, t.other}
		for i := range order {
			db := order[(i+t.round)%2]
			rate, err := t.drainKept(ctx, db, n)
			if err != nil {
				return err
			}
			rates[db] = rate
		}
		t.measured("", rates[t.db], "jobs/s")
		t.measured("clean", rates[t.other], "jobs/s")
		t.measured("share", rates[t.db]/rates[t.other], "×")
		return nil
	},
}

// drainKept measures a drain. It empties only the database without finished jobs.
func (t *trial) drainKept(ctx context.Context, db *server.Database, n int) (float64, error) {
	if db == t.other {
		if err := db.Empty(ctx); err != nil {
			return 0, err
		}
	}
	if err := db.Fill(ctx, n, 0); err != nil {
		return 0, err
	}
	if err := db.Settle(ctx); err != nil {
		return 0, err
	}
	d, err := db.Drain(ctx, n, t.slots(), nil)
	if err != nil {
		return 0, err
	}
	return d.Rate(n), nil
}
