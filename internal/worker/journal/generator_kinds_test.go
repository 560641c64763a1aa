package journal_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/rebasejobs/rebase"
)

// This file generates and runs handlers that branch on the kind of a step's failure. The step has only the expected kind,
// so a run that takes the other branch is misled. The undisturbed run would be misled in the same way, so the handler
// itself checks that such a run begins no function, and is not the last one.

// A question is the function with which a handler recognises a kind of failure; see questions.
type question string

const (
	asksIs question = "Is"
	asksAs question = "As"
)

// The odd shape with this name must stop its job.
const stopsAfterAs = "a fallback with a step after errors.As"

// branching returns a step whose failure leads to a fallback, or to a Sleep and another call.
func (g *generator) branching() *call {
	if g.chance(40) {
		return g.asking(asksIs, g.fallingBack(recovers))
	}
	c := g.named(&call{kind: pick(g, plainStep, txStep), function: failsOnce, heedless: g.chance(30), reaction: sleptOn})
	c.fallback = []*call{g.named(&call{kind: sleep, reaction: returned})}
	return g.asking(pick(g, asksIs, asksAs), c)
}

// fallingBackAfterAs returns the shape stopsAfterAs.
func (g *generator) fallingBackAfterAs() *call {
	c := g.fallingBack(recovers)
	c.fallback = []*call{g.working(returned), c.fallback[len(c.fallback)-1]}
	return g.asking(asksAs, c)
}

func (g *generator) asking(q question, c *call) *call {
	c.asks = q
	c.otherwise = pick(g, returned, flattened, logged, logged, refunded, permanent, snoozed)
	return c
}

// branch reacts to the error of a step that asks a question.
func (x *execution) branch(ctx context.Context, c *call, err error) error {
	for ; err != nil; err = x.call(ctx, c) {
		switch {
		case ctx.Err() != nil:
			return err
		case !questions[string(c.asks)](err):
			return x.stray(ctx, c, err)
		case c.reaction == fellBack:
			return x.sequence(ctx, c.fallback)
		}
		if err := x.sequence(ctx, c.fallback); err != nil {
			return err
		}
	}
	return nil
}

// stray takes the branch for unexpected failures.
func (x *execution) stray(ctx context.Context, c *call, err error) error {
	if c.asks == asksIs {
		x.wrong("errors.Is does not recognise the error of %s: %v", c.name, err)
	}
	_ = x.record(func() { x.strayed = x })
	if c.otherwise == snoozed {
		return rebase.Snooze(time.Hour)
	}
	return x.react(ctx, &call{name: c.name, reaction: c.otherwise}, err)
}

// checkBranches requires that no misled run has ended the job, and that the shape stopsAfterAs has had no wrong effect.
func (r *trial) checkBranches(t *testing.T, tr *trace) {
	status := r.Status(tr.id)
	if tr.strayed != nil {
		assert.Equal(t, rebase.StatusCancelled, status, "seed %d: a misled run has ended the job:\n%s", tr.seed, tr.program)
	}
	if tr.odd == stopsAfterAs {
		assert.NotEqual(t, succeeded, status, "seed %d:\n%s", tr.seed, tr.program)
		assert.Empty(t, tr.wrongs, "seed %d:\n%s", tr.seed, tr.program)
	}
}
