package journal_test

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
)

// This file generates and runs handlers that continue after a step's error, and errgroups with a limit. The undisturbed run
// would make the same mistakes as the disturbed one, so each run is also judged on its own: no reaction to an error
// begins, no job succeeds without a needed step, and no handler that follows the guide is refused.

// plannedFailure returns a step that fails once, and gets an attempt for that, or one that always fails.
func (g *generator) plannedFailure(lasting bool) *call {
	c := g.needed()
	c.function = failsOnce
	if lasting {
		c.function = pick(g, fails, fails, declines)
	} else {
		g.planned++
	}
	return c
}

// needed returns a step without which the job must not succeed.
func (g *generator) needed() *call {
	return g.named(&call{kind: pick(g, plainStep, txStep), function: succeeds, heedless: g.chance(30), reaction: returned, needed: true})
}

// limitedGroup returns an errgroup of steps with a limit. If lasting is set, one of them always fails.
func (g *generator) limitedGroup(lasting bool) *call {
	c := &call{kind: pick(g, limitedGroup, limitedGroup, limitedErrGroup), limit: 1 + g.IntN(3), reaction: pick(g, returned, wrapped)}
	if c.kind == limitedErrGroup { // which siblings a cancellation meets would depend on timing
		c.limit = 1
	}
	c.inside = []*call{g.plannedFailure(lasting), g.needed(), g.needed(), g.needed()}
	if g.chance(40) {
		c.inside = append(c.inside, g.plannedFailure(lasting))
	}
	g.Shuffle(len(c.inside), func(i, j int) { c.inside[i], c.inside[j] = c.inside[j], c.inside[i] })
	if lasting && g.chance(30) {
		c.reaction = guarded
	}
	return c
}

// continuing returns calls that continue after an error: on the handler's goroutine, on another one, in a step or in a child.
func (g *generator) continuing() []*call {
	g.continues = true
	switch lasting := g.chance(25); g.IntN(10) {
	case 0:
		return []*call{{kind: waitGroup, branches: [][]*call{g.reacting(false, false), {g.needed(), g.needed()}}, reaction: returned}}
	case 1: // the handler's own branch is refused or not, depending on timing
		return []*call{{kind: alongside, branches: [][]*call{{g.plannedFailure(false)}, {g.needed(), g.needed()}}, reaction: returned}}
	case 2:
		outer := g.needed()
		outer.inside = g.reacting(lasting, false)
		outer.inside[0].asks = "" // inside a step, the error of an outage arrives before the context ends
		outer.reaction = pick(g, returned, logged, retried)
		return []*call{outer, g.needed()}
	case 3:
		child := g.named(&call{kind: callChild, function: succeeds, reaction: returned, onFailed: returned})
		child.child = g.reacting(false, true)
		return []*call{child}
	default:
		return g.reacting(lasting, true)
	}
}

// reacting returns a step or a group that fails, the handler's reaction, and a further step.
func (g *generator) reacting(lasting, mayWait bool) []*call {
	var c *call
	if g.chance(20) && mayWait {
		c = g.limitedGroup(lasting)
	} else {
		c = g.plannedFailure(lasting)
	}
	next := g.needed()
	switch g.IntN(8) {
	case 0:
		c.reaction = logged
		next.reaction = pick(g, returned, logged)
		if mayWait && g.chance(50) {
			return []*call{c, g.barrier(), next}
		}
		return []*call{c, next}
	case 1:
		return []*call{{kind: pick(g, collects, cleansUp), inside: []*call{c, next}, reaction: returned}}
	}
	c.reaction = pick(g, fellBack, fellBack, compensated, calledAgain)
	if lasting && g.chance(25) {
		c.reaction = abandoned
	}
	if c.inside == nil && c.function != declines && g.chance(50) {
		c.asks = pick(g, sortedKeys(questions)...)
	}
	c.fallback = []*call{g.named(&call{kind: pick(g, plainStep, txStep, plainTry), function: succeeds, reaction: returned})}
	if !mayWait && c.fallback[0].isTry() {
		c.fallback[0].kind = plainStep
	}
	if mayWait && g.chance(60) {
		c.fallback = append(c.fallback[g.IntN(2):], g.barrier())
	}
	for _, reaction := range c.fallback {
		reaction.reacts = true
	}
	return []*call{c, next}
}

// mayFail reports whether the call, or one inside it, is a step that always fails.
func (c *call) mayFail() bool {
	isStep := c.kind == plainStep || c.kind == txStep
	lasting := c.function == fails || c.function == declines
	return isStep && lasting || slices.ContainsFunc(slices.Concat(c.inside, slices.Concat(c.branches...)), (*call).mayFail)
}

// followIgnored adds a step after each ignored failure that goroutines follow. How far these get before a refusal would
// depend on timing.
func (g *generator) followIgnored(calls []*call) (all []*call) {
	for i, c := range calls {
		if c.kind != savingLoop { // a checkpoint follows each of its items
			c.inside = g.followIgnored(c.inside)
		}
		all = append(all, c)
		ignored := (c.reaction == logged || c.kind == savingLoop) && c.mayFail()
		g.continues = g.continues || ignored
		if ignored && i+1 < len(calls) && calls[i+1].hasGoroutines() {
			all = append(all, g.needed())
		}
		if c.kind == savingLoop {
			for _, item := range c.inside {
				item.inside = g.followIgnored(item.inside)
			}
		}
	}
	return all
}

func (c *call) hasGoroutines() bool {
	return c.branches != nil || c.kind == cancelledGroup || c.kind == limitedGroup || c.kind == limitedErrGroup ||
		(c.kind == collects || c.kind == cleansUp) && c.inside[0].hasGoroutines()
}

// followsGuide reports whether the handler returns the error of each step, and makes no call alongside its goroutines.
func (p *program) followsGuide() bool {
	continues := func(c *call) bool {
		return c.reaction == logged || c.reaction == refunded || c.fallback != nil ||
			slices.Contains([]callKind{alongside, collects, cleansUp, pollingLoop}, c.kind)
	}
	return p.odd == "" && search(p.calls, continues) == nil
}

func (x *execution) limitedGroup(ctx context.Context, c *call) error {
	return limited(ctx, c.kind == limitedErrGroup, c.limit, len(c.inside), func(ctx context.Context, i int) error {
		return x.sequence(ctx, c.inside[i:i+1])
	})
}

// collect makes the second call whatever the first one has returned.
func (x *execution) collect(ctx context.Context, c *call) error {
	err := x.sequence(ctx, c.inside[:1])
	if c.kind == cleansUp {
		ctx = context.WithoutCancel(ctx)
	}
	return errors.Join(err, x.sequence(ctx, c.inside[1:]))
}

// fallBack makes the calls that react to an error.
func (x *execution) fallBack(ctx context.Context, c *call, err error) error {
	own := ctx.Err() == nil
	if own && c.asks != "" && !questions[c.asks](err) {
		x.wrong("%s does not recognise the error of %s: %v", c.asks, c.name, err)
	}
	reacted := x.sequence(ctx, c.fallback)
	switch {
	case c.reaction == abandoned && own:
		return rebase.Permanent(err)
	case c.reaction == abandoned, c.reaction == compensated:
		return err
	case c.reaction == calledAgain && reacted == nil:
		return x.call(ctx, c)
	}
	return reacted
}

// checkBarrier examines the result of a wait or a patch.
func (x *execution) checkBarrier(c *call, err error) {
	if begun := err == nil || errors.As(err, new(*rebase.SnoozeError)); begun && c.reacts {
		x.wrong("%s has followed an error", c.name)
	}
}

// refusalsSQL returns the errors with which the jobs of the trace $1 were refused.
const refusalsSQL = `
select array(
  select distinct h ->> 'error' from rebase.jobs, jsonb_array_elements(history) h
  where payload -> 'Trace' = to_jsonb($1::int) and h ->> 'error' like '%has not begun, because%')`

// judgeFailures reports whether a run was refused, and returns what is wrong with the ending of one trace.
func (r *trial) judgeFailures(t *trace, e ending) (refused bool, wrongs []string) {
	refusals := harness.Ask[[]string](r.Rig, refusalsSQL, t.index)
	mayBeRefused := t.continues || t.faults > 0 && !t.followsGuide()
	if len(refusals) > 0 && !mayBeRefused {
		wrongs = append(wrongs, fmt.Sprintf("it was refused: %q", refusals))
	}
	missing := search(t.calls, func(c *call) bool { return c.needed && !slices.Contains(e.effects, c.name) })
	if e.status == succeeded && missing != nil {
		wrongs = append(wrongs, "it has succeeded without "+missing.name)
	}
	return len(refusals) > 0, wrongs
}
