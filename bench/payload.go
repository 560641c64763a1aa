package main

// Drains of jobs with larger payloads. The text is random and has a random length. The server cannot compress
// it. Texts of more than about 2 KB are stored outside the row, as a user's large payloads would be.

import (
	"context"

	"github.com/rebasejobs/rebase/bench/internal/systems"
)

var payloads = []struct {
	part        string
	bytes, jobs int
}{
	{"1k", 1 << 10, 50_000},
	{"10k", 10 << 10, 20_000},
}

var payload = &scenario{
	name:    "payload",
	about:   "the drain with payloads of 1 KB (50,000 jobs) and of 10 KB (20,000) on average",
	asks:    "What do large payloads cost?",
	systems: systems.BulkQueues,
	tuned:   true,
	warm:    true,
	run: func(ctx context.Context, t *trial) error {
		for _, p := range payloads {
			n := t.scaled(p.jobs)
			if err := t.db.Prepare(ctx, n, p.bytes); err != nil {
				return err
			}
			d, err := t.db.Drain(ctx, n, t.slots(), nil)
			if err != nil {
				return err
			}
			t.measured(p.part, d.Rate(n), "jobs/s")
		}
		return nil
	},
}
