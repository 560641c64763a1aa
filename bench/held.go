package main

// A held snapshot: a transaction, such as that of a backup, stays open while the queue works. Until it ends, vacuum cannot
// remove dead row versions, and a queue that reads them repeatedly slows down. The rate without the snapshot is measured in
// the same round. The order of the two alternates.

import (
	"context"

	"github.com/rebasejobs/rebase/bench/internal/server"
	"github.com/rebasejobs/rebase/bench/internal/systems"
)

const heldJobs = 200_000

var held = &scenario{
	name:    "held",
	about:   "200,000 no-op jobs while a snapshot is held; .clean without, .share of it, .decay: last fifth over the second",
	asks:    "Does an old snapshot, for example of a backup, slow the queue down?",
	systems: append([]*systems.System{systems.Ceiling, systems.NoFloors}, systems.BulkQueues...),
	tuned:   true,
	warm:    true,
	run: func(ctx context.Context, t *trial) error {
		n := t.scaled(heldJobs)
		var clean, with *server.Drained
		steps := []func() error{
			func() (err error) { clean, err = t.cleanDrain(ctx, n); return err },
			func() (err error) { with, err = t.heldDrain(ctx, n); return err },
		}
		for i := range steps {
			if err := steps[(i+t.round)%2](); err != nil {
				return err
			}
		}
		t.measured("", with.Rate(n), "jobs/s", with.Curve(n)...)
		t.measured("clean", clean.Rate(n), "jobs/s", clean.Curve(n)...)
		t.measured("share", with.Rate(n)/clean.Rate(n), "×")
		t.measured("decay", with.Decay(), "×")
		return nil
	},
}

func (t *trial) cleanDrain(ctx context.Context, n int) (*server.Drained, error) {
	if err := t.db.Prepare(ctx, n, 0); err != nil {
		return nil, err
	}
	return t.db.Drain(ctx, n, t.slots(), nil)
}

func (t *trial) heldDrain(ctx context.Context, n int) (*server.Drained, error) {
	if err := t.db.Prepare(ctx, n, 0); err != nil {
		return nil, err
	}
	release, err := t.db.HoldSnapshot(ctx)
	if err != nil {
		return nil, err
	}
	defer release()
	return t.db.Drain(ctx, n, t.slots(), nil)
}
