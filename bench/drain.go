package main

// Drains of a table full of jobs whose handlers do nothing.

import (
	"context"
	"errors"
	"os"
	"time"

	"github.com/rebasejobs/rebase/bench/internal/server"
	"github.com/rebasejobs/rebase/bench/internal/systems"
)

const drainJobs = 100_000

var drain = &scenario{
	name:    "drain",
	about:   "100,000 no-op jobs, each system at its best concurrency; .cpu: processor time of the server and of a client in Go",
	asks:    "How many jobs a second, at best?",
	systems: append([]*systems.System{systems.Ceiling, systems.Bare, systems.BareDelete}, systems.BulkQueues...),
	tuned:   true,
	warm:    true,
	run: func(ctx context.Context, t *trial) error {
		return t.drainAt(ctx, t.scaled(drainJobs), t.slots())
	},
}

var drain5 = &scenario{
	name:    "drain5",
	about:   "the same at concurrency 5",
	asks:    "And with few slots?",
	systems: systems.BulkQueues,
	warm:    true,
	run: func(ctx context.Context, t *trial) error {
		return t.drainAt(ctx, t.scaled(drainJobs), 5)
	},
}

func (t *trial) drainAt(ctx context.Context, n, slots int) error {
	if err := t.db.Prepare(ctx, n, 0); err != nil {
		return err
	}
	used, err := t.processorTime(ctx)
	if err != nil {
		return err
	}
	d, err := t.db.Drain(ctx, n, slots, nil)
	if err != nil {
		return err
	}
	t.measured("", d.Rate(n), "jobs/s")
	after, err := t.processorTime(ctx)
	if used > 0 {
		t.measured("cpu", (after-used).Seconds()*1e6/float64(n), "µs/job")
	}
	return err
}

// processorTime returns the CPU time that this process and the server have used. It returns 0 if the server is not a process of
// this machine.
func (t *trial) processorTime(ctx context.Context) (time.Duration, error) {
	var backend int
	if err := t.admin.QueryRow(ctx, "select pg_backend_pid()").Scan(&backend); err != nil {
		return 0, err
	}
	all, err := server.CPUTime(backend)
	if errors.Is(err, systems.ErrUnsupported) {
		return 0, nil
	}
	own, ownErr := server.ProcessTime(os.Getpid())
	return all + own, errors.Join(err, ownErr)
}
