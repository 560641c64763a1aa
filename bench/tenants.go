package main

// A service with a lane for each customer. Most customers have only a job in the future, and a few have a backlog. The
// wake-up is measured twice in each round: with the future jobs in a lane each, and with all of them in one lane.

import (
	"context"

	"github.com/rebasejobs/rebase/bench/internal/results"
	"github.com/rebasejobs/rebase/bench/internal/systems"
)

// tenantLanes is not multiplied by -scale, because it is the subject of the scenario.
const tenantLanes = 10_000

var tenants = &scenario{
	name: "tenants",
	about: "100,000 no-op jobs of 20 tasks in 5 lanes, 2 % retried, alongside 10,000 lanes with a future job; " +
		".wake: median time to the handler, .wake.one with one lane, .wake.ratio of the two",
	asks:    "Do idle customers slow the busy ones down?",
	systems: []*systems.System{systems.Rebase, systems.River},
	tuned:   true,
	setup: func(ctx context.Context, t *trial) error {
		t.db.Client = t.db.Client.(systems.MultiTenant).Tenants()
		return t.warm(ctx)
	},
	run: func(ctx context.Context, t *trial) error {
		n := t.scaled(drainJobs)
		if err := t.prepareTenants(ctx, tenantLanes, n); err != nil {
			return err
		}
		d, err := t.db.Drain(ctx, n, t.slots(), nil)
		if err != nil {
			return err
		}
		t.measured("", d.Rate(n), "jobs/s")
		return t.wakeTenants(ctx)
	},
}

// prepareTenants fills the tables with the future jobs in the given number of lanes, and with due jobs.
func (t *trial) prepareTenants(ctx context.Context, lanes, due int) error {
	if err := t.db.Empty(ctx); err != nil {
		return err
	}
	if err := t.db.Client.(systems.TenantClient).InsertFuture(ctx, tenantLanes, lanes); err != nil {
		return err
	}
	if err := t.db.Fill(ctx, due, 0); err != nil {
		return err
	}
	return t.db.Settle(ctx)
}

func (t *trial) wakeTenants(ctx context.Context) error {
	medians := map[int]float64{}
	for i := range 2 {
		lanes := []int{1, tenantLanes}[(i+t.round)%2]
		if err := t.prepareTenants(ctx, lanes, 0); err != nil {
			return err
		}
		times, err := t.wakes(ctx, t.scaled(wakeJobs/3), (*systems.Enqueuer).EnqueueForTenant)
		if err != nil {
			return err
		}
		medians[lanes] = results.Quantile(times, 0.5)
	}
	t.measured("wake", medians[tenantLanes], "ms")
	t.measured("wake.one", medians[1], "ms")
	t.measured("wake.ratio", medians[tenantLanes]/medians[1], "×")
	return nil
}
