package main

// Bulk inserts and drains with payloads of about 10 KB that the server can compress: an order with many lines, an HTML mail,
// and an event in a map[string]any. The drain runs the jobs that the insert has enqueued.

import (
	"context"
	"time"

	"github.com/rebasejobs/rebase/bench/internal/systems"
)

const shapeJobs = 4000

var shapes = &scenario{
	name:    "shapes",
	about:   "4,000 realistic payloads of 10 KB, .order, .mail and .event: .insert, 1,000 a call, and .drain",
	asks:    "How fast are large payloads that have a structure?",
	systems: systems.BulkQueues,
	tuned:   true,
	warm:    true,
	run: func(ctx context.Context, t *trial) error {
		for _, shape := range systems.Shapes {
			if err := t.measureShape(ctx, shape); err != nil {
				return err
			}
		}
		return nil
	},
}

func (t *trial) measureShape(ctx context.Context, shape systems.Shape) error {
	plain := t.db.Client
	shaped, err := shape.Use(ctx, plain)
	if err != nil {
		return err
	}
	t.db.Client = shaped
	defer func() { t.db.Client = plain }()

	if err := t.db.Prepare(ctx, 0, 0); err != nil {
		return err
	}
	n := t.scaled(shapeJobs)
	start := time.Now()
	if err := t.db.Fill(ctx, n, 0); err != nil {
		return err
	}
	t.measured(shape.Name+".insert", float64(n)/time.Since(start).Seconds(), "jobs/s")

	if err := t.db.Settle(ctx); err != nil {
		return err
	}
	d, err := t.db.Drain(ctx, n, t.slots(), nil)
	if err != nil {
		return err
	}
	t.measured(shape.Name+".drain", d.Rate(n), "jobs/s")
	return nil
}
