package journal_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
)

// This file generates and runs the calls for children, and Select. A job and its descendants share one trace, so a
// fault can meet any of them, and their effects are one ending.
//
// The outcome of a Select must not depend on timing. So each child among its cases, except the winner, begins with a
// wait that the trial ends only after that Select.

const member rebase.Workflow[input, string] = "member"

// An input is the payload of a generated job.
type input struct {
	Trace int    // the index in trial.traces
	Child string // the name of the call that has started the job; "" in the root

	encoding func() // is called in the transaction of Start
}

func (in input) MarshalJSON() ([]byte, error) {
	if in.encoding != nil {
		in.encoding()
	}
	return json.Marshal(map[string]any{"Trace": in.Trace, "Child": in.Child})
}

func (in input) result() string { return fmt.Sprint(in.Child, " of ", in.Trace) }

// The winners of a Select that are not children.
const (
	bySignal  = "the first signal"
	byTimeout = "the timeout"
)

const firstValue = 7 // of the signal that wins

// signals returns the signals of a Select, in the order in which the trial sends them.
func (c *call) signals() (first, later rebase.Signal[int]) {
	return rebase.Signal[int](c.name + " first"), rebase.Signal[int](c.name + " later")
}

// child returns a Start or a Call. The calls of the child return no error, so its function alone decides how it ends.
func (g *generator) child(kind callKind, mayFailParent bool) *call {
	c := g.named(&call{kind: kind, reaction: pick(g, returned, wrapped), onFailed: pick(g, refunded, logged)})
	c.function = pick(g, succeeds, succeeds, succeeds, completes, declines, declines, fails, cancels)
	if mayFailParent && g.chance(30) {
		c.onFailed = returned
	}
	switch {
	case g.chance(35):
		c.child = g.sequence(position{mustReturn: true}, 2)
	case g.chance(10):
		c.child = []*call{g.named(&call{kind: sleep, reaction: returned})}
	case mayFailParent && g.chance(15):
		c.child = []*call{g.child(callChild, false)}
	}
	return c
}

// fanOut returns calls that start children, may select between them, and await them in any order.
func (g *generator) fanOut() []*call {
	var starts, awaits []*call
	for range pick(g, 1, 2, 2, 3) {
		c := g.child(startChild, true)
		starts = append(starts, c)
		awaits = append(awaits, &call{kind: awaitChild, name: "result of " + c.name, of: []*call{c}, reaction: c.reaction})
		c.reaction = pick(g, returned, wrapped, retried)
	}
	g.Shuffle(len(awaits), func(i, j int) { awaits[i], awaits[j] = awaits[j], awaits[i] })
	calls := slices.Clone(starts)
	if len(starts) > 1 && g.chance(25) {
		calls = []*call{{kind: waitGroup, branches: [][]*call{starts[:1], starts[1:]}, reaction: returned}}
	}
	if g.chance(25) {
		calls = append(calls, g.call(position{}))
	}
	if g.chance(60) {
		calls = append(calls, g.selection(starts))
	}
	return append(calls, awaits...)
}

// selection returns a Select between two signals, the children and a timeout.
func (g *generator) selection(starts []*call) *call {
	c := g.named(&call{kind: selects, of: starts, winner: pick(g, bySignal, byTimeout), reaction: pick(g, returned, wrapped)})
	if len(starts) > 0 && g.chance(50) {
		c.winner = pick(g, starts...).name
	}
	for _, start := range starts {
		if start.name != c.winner {
			start.child = slices.Insert(start.child, 0, g.named(&call{kind: signal, after: c.name, reaction: returned}))
		}
	}
	return c
}

func (c *call) hasChild() bool { return c.kind == startChild || c.kind == callChild }

// handleChild is the handler of the job that a call has started.
func (t *trace) handleChild(ctx context.Context, p *process, job *rebase.Job, in input) (string, error) {
	x, end := t.execute(ctx, p, job)
	defer end()
	x.isChild = true
	x.checkVersion(in.Child, p.versionsChildren)
	c := find(t.calls, in.Child)
	if err := x.sequence(ctx, c.child); err != nil {
		return "", err
	}
	x.point()
	if err := x.outcome(ctx, c); err != nil || c.function != completes {
		return in.result(), err
	}
	if err := job.SetResult(in.result()); err != nil {
		return "", err
	}
	return in.result(), x.complete(ctx, c.name+" complete")
}

// stopInAwait is a function of WrapSteps. It adds a point between reading the outcome of a child and storing it.
func (x *execution) stopInAwait(ctx context.Context, name string, step func(context.Context) error) {
	if strings.HasPrefix(name, "result of ") {
		x.point()
		x.unblockAwait = x.block() // the write of the outcome outlasts an outage
	}
	_ = step(ctx) // the job passes the error on
}

// awaited ends the block of stopInAwait.
func (x *execution) awaited() {
	if x.unblockAwait != nil {
		x.unblockAwait()
	}
	x.unblockAwait = nil
}

func (x *execution) inputOf(c *call) input { return input{x.index, c.name, x.point} }

func (x *execution) childOptions() *rebase.EnqueueOptions {
	return &rebase.EnqueueOptions{MaxAttempts: x.job.MaxAttempts}
}

func (x *execution) start(ctx context.Context, c *call) error {
	child, err := member.Start(ctx, x.job, c.name, x.inputOf(c), x.childOptions())
	if err == nil {
		x.locked(func() { x.children[c] = child })
		x.observe("%s is job %d", c.name, child.ID)
	}
	return err
}

func (x *execution) await(ctx context.Context, c *call) error {
	result, failure, err := x.children[c].Await(ctx, x.job)
	return x.received(ctx, c, result, failure, err)
}

func (x *execution) callChild(ctx context.Context, c *call) error {
	result, err := member.Call(ctx, x.job, c.name, x.inputOf(c), x.childOptions())
	failure, failed := errors.AsType[*rebase.StepError](err)
	if failed {
		err = nil
	}
	return x.received(ctx, c, result, failure, err)
}

// received checks the outcome of a child, and reacts to its failure.
func (x *execution) received(ctx context.Context, c *call, result string, failure *rebase.StepError, err error) error {
	x.awaited()
	if err != nil {
		x.waits = true
		return err
	}
	want, got := x.inputOf(c).result(), result
	if failure != nil {
		got = failure.Message
	}
	switch c.function {
	case fails, declines:
		want = "failed for good"
	case cancels:
		want = "was cancelled"
	}
	if !strings.Contains(got, want) {
		x.wrong("the outcome of %s is %q instead of %q", c.name, got, want)
	}
	x.observe("%s has the outcome %q", c.name, got)
	return x.tolerate(ctx, c, failure)
}

// observe checks that all runs make the same observation about the call with the name.
func (x *execution) observe(format, name string, value any) {
	now := fmt.Sprintf(format, name, value)
	var earlier string
	_ = x.record(func() {
		earlier = x.observed[format+name]
		x.observed[format+name] = now
	})
	if earlier != "" && earlier != now {
		x.wrong("in one run %s, and in another one %s", earlier, now)
	}
}

func (x *execution) choose(ctx context.Context, c *call) error {
	var value int
	first, later := c.signals()
	cases := []rebase.Case{later, first.Into(&value)}
	names := map[rebase.Case]string{first: bySignal, later: "the later signal", nil: byTimeout}
	for _, start := range c.of {
		cases = append(cases, x.children[start])
		names[x.children[start]] = start.name
	}
	chosen, err := x.job.Select(ctx, c.name, time.Hour, cases...)
	if err != nil {
		return err
	}
	if wrongValue := chosen == first && value != firstValue; wrongValue || names[chosen] != c.winner {
		x.wrong("%s has chosen %s with the value %d", c.name, names[chosen], value)
	}
	return x.record(func() { x.stored[c.name] = true })
}

// sendSignals sends both signals of a Select, once. If a repeated Select received a second one, its outcome would
// change.
func (r *trial) sendSignals(t *trace, id int64, c *call) {
	if t.signalled[c] {
		return
	}
	t.signalled[c] = true
	ctx := r.T.Context()
	first, later := c.signals()
	require.NoError(r.T, pgx.BeginFunc(ctx, r.Pool, func(tx pgx.Tx) error {
		return errors.Join(first.SendTx(ctx, r.Q, tx, id, firstValue), later.SendTx(ctx, r.Q, tx, id, 0))
	}))
}
