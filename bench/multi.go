package main

// Four worker processes on one table. They start once and stay, because the scenario measures how they share the work, and
// not how long a process takes to load. Each connects again in each round.

import (
	"context"

	"github.com/rebasejobs/rebase/bench/internal/systems"
)

const multiProcesses = 4

var multi = &scenario{
	name:    "multi",
	about:   "100,000 no-op jobs drained by 4 worker processes together",
	asks:    "Do several processes get in each other's way?",
	systems: systems.BulkQueues,
	tuned:   true,
	setup: func(ctx context.Context, t *trial) error {
		for range multiProcesses {
			c, err := t.system.StartChild(ctx, t.db.URL)
			if err != nil {
				return err
			}
			t.children = append(t.children, c)
		}
		t.db.Client = systems.Crew{Client: t.db.Client, Children: t.children}
		return t.warm(ctx)
	},
	run: func(ctx context.Context, t *trial) error {
		return t.drainAt(ctx, t.scaled(drainJobs), t.slots())
	},
}
