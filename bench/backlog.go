package main

// A backlog that no worker serves: 200,000 older jobs of another task, or of another queue in systems that have queues, are
// in the table during the drain. The rate without them is measured in the same round.

import (
	"context"

	"github.com/rebasejobs/rebase/bench/internal/server"
	"github.com/rebasejobs/rebase/bench/internal/systems"
)

const backlogJobs = 200_000

var backlog = &scenario{
	name:    "backlog",
	about:   "the drain behind 200,000 jobs that no worker serves; .clean without them, .share of it",
	asks:    "Do jobs without a worker slow the others down?",
	systems: systems.BulkQueues,
	tuned:   true,
	warm:    true,
	run: func(ctx context.Context, t *trial) error {
		n := t.scaled(drainJobs)
		rates := map[int]float64{}
		for i := range 2 {
			behind := (i + t.round) % 2 * t.scaled(backlogJobs)
			rate, err := t.drainBehind(ctx, n, behind)
			if err != nil {
				return err
			}
			rates[min(behind, 1)] = rate
		}
		t.measured("", rates[1], "jobs/s")
		t.measured("clean", rates[0], "jobs/s")
		t.measured("share", rates[1]/rates[0], "×")
		return nil
	},
}

func (t *trial) drainBehind(ctx context.Context, n, behind int) (float64, error) {
	if err := t.db.Empty(ctx); err != nil {
		return 0, err
	}
	for ; behind > 0; behind -= server.PerCall {
		if err := t.db.Insert(ctx, systems.Batch{N: min(behind, server.PerCall), Unserved: true}); err != nil {
			return 0, err
		}
	}
	if err := t.db.Fill(ctx, n, 0); err != nil {
		return 0, err
	}
	if err := t.db.Settle(ctx); err != nil {
		return 0, err
	}
	d, err := t.db.Drain(ctx, n, t.slots(), nil)
	if err != nil {
		return 0, err
	}
	return d.Rate(n), nil
}
