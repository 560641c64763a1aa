package journal_test

import (
	"context"
	"time"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
)

// This file generates and runs a step under errgroup.WithContext, whose sibling fails or snoozes once while the step's
// function runs. That function then returns without its effect. The sibling is not a step, because a function that waits
// for another step is an odd shape.

// cancelledGroup returns such a group. It uses one of the job's attempts.
func (g *generator) cancelledGroup() *call {
	g.onlyAttempt = false
	step := g.named(&call{kind: pick(g, plainStep, txStep, plainTry, txTry), function: yields, reaction: returned, onFailed: returned})
	return &call{kind: cancelledGroup, inside: []*call{step}, otherwise: pick(g, returned, snoozed), reaction: pick(g, returned, wrapped)}
}

func (x *execution) cancelledGroup(ctx context.Context, c *call) error {
	x.working = make(chan struct{})
	ended := make(chan struct{})
	var stepErr error
	var cancels bool
	err := together(func(ctx context.Context, _ *rebase.Job) error {
		defer close(ended)
		stepErr = x.sequence(ctx, c.inside)
		return stepErr
	}, func(context.Context, *rebase.Job) error {
		select {
		case <-ended:
			return nil
		case <-x.working:
		}
		cancels = true
		if c.otherwise == snoozed {
			return rebase.Snooze(time.Hour)
		}
		return harness.ErrBoom
	})(ctx, x.job)
	if cancels && stepErr == nil {
		x.wrong("half of %s is stored", c.inside[0].name)
	}
	return err
}

// yield lets the sibling cancel the step's context, in the first call of its function.
func (x *execution) yield(ctx context.Context) {
	var first bool
	x.locked(func() {
		first = !x.yielded
		x.yielded = true
	})
	if first {
		close(x.working)
		<-ctx.Done()
	}
}
