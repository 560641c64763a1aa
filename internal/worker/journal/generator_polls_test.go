package journal_test

import (
	"context"
	"fmt"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
)

// This file generates and runs a loop that polls in a step, ignores a failed poll, and sleeps. That Sleep is refused,
// and the next attempt repeats the poll. The polls have no effect, because a fault can change their number.

// polling returns such a loop, a wait after it, and a call after that wait.
func (g *generator) polling() []*call {
	loop := g.named(&call{kind: pollingLoop, reaction: pick(g, returned, wrapped)})
	for range 1 + g.IntN(3) {
		failures := pick(g, 0, 1, 1, 2)
		loop.failures = append(loop.failures, failures)
		g.planned += failures
		g.continues = g.continues || failures > 0
	}
	loop.inside = []*call{g.named(&call{kind: sleep, reaction: returned})}
	if g.chance(20) {
		loop.inside = append(loop.inside, g.named(&call{kind: patch, reaction: returned}))
	}
	return []*call{loop, g.named(&call{kind: pick(g, sleep, signal), reaction: returned}), g.call(position{})}
}

func (x *execution) pollUntilDone(ctx context.Context, c *call) error {
	for round := 0; !x.poll(ctx, c, round); round++ {
		if err := x.sequence(ctx, c.inside); err != nil {
			return err
		}
	}
	return nil
}

// poll reports whether the loop ends in this round.
func (x *execution) poll(ctx context.Context, c *call, round int) bool {
	name := fmt.Sprint(c.name, " poll ", round)
	unblock := func() {}
	done, _ := rebase.Step(ctx, x.job, name, func(ctx context.Context) (bool, error) {
		x.point()
		if ctx.Err() != nil {
			return false, ctx.Err()
		}
		var tries int
		x.locked(func() {
			x.tries[name]++
			tries = x.tries[name]
		})
		if round < len(c.failures) && tries <= c.failures[round] {
			return false, harness.ErrBoom
		}
		unblock = x.block() // the write of the outcome outlasts an outage
		return round+1 >= len(c.failures), nil
	})
	unblock()
	return done
}
