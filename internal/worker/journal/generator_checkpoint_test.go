package journal_test

import (
	"context"
	"slices"

	"github.com/jackc/pgx/v5"
)

// This file generates and runs a loop with a checkpoint. A later run skips the items before the checkpoint, so the
// worker must not store a checkpoint after an item that it has omitted. A job has at most one such loop.

// checkpointed returns such a loop, which may be inside a step.
func (g *generator) checkpointed() *call {
	at := position{depth: g.IntN(2)}
	loop := g.named(&call{kind: savingLoop, reaction: pick(g, returned, wrapped)})
	for range 2 + g.IntN(2) {
		if g.chance(50) {
			loop.inside = append(loop.inside, g.step(at))
		} else {
			loop.inside = append(loop.inside, g.named(&call{kind: pick(g, bareEffect, savesTx), reaction: returned}))
		}
	}
	// After an ignored failure, the next step is refused, and the next attempt continues at the checkpoint. A Permanent one
	// would end the job only if no fault ended that run first.
	search(loop.inside, func(c *call) bool {
		if c.function == declines {
			c.function = fails
		}
		if c.reaction == logged && c.mayFail() {
			g.planned++
			search(slices.Concat(c.inside, slices.Concat(c.branches...)), func(inner *call) bool {
				if inner.reaction == guarded {
					inner.reaction = returned
				}
				return false
			})
		}
		return false
	})
	if at.depth == 0 {
		return loop
	}
	return g.named(&call{kind: plainStep, function: succeeds, inside: []*call{loop}, reaction: returned})
}

func (x *execution) loop(ctx context.Context, c *call) error {
	var done, saved int
	x.locked(func() { saved = x.saved })
	if err := x.job.Saved(&done); err != nil {
		return err
	}
	if done < saved {
		x.wrong("the checkpoint %d was saved, and %s continues at %d", saved, c.name, done)
	}
	for _, item := range c.inside[done:] {
		done++
		if err := x.item(ctx, item, done); err != nil {
			return err
		}
		_ = x.record(func() { x.saved = done })
	}
	return nil
}

// item runs the nth item of a loop, and saves n.
func (x *execution) item(ctx context.Context, c *call, n int) error {
	if c.kind == savesTx {
		x.point()
		return pgx.BeginFunc(ctx, x.process.pool, func(tx pgx.Tx) error {
			if err := x.insert(ctx, tx, c.name); err != nil {
				return err
			}
			x.point()
			return x.job.SaveTx(ctx, tx, n)
		})
	}
	if err := x.sequence(ctx, []*call{c}); err != nil {
		return err
	}
	x.point()
	return x.job.Save(ctx, n)
}
