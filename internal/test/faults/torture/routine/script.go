//go:build unix

// A script is the payload of a job. It lists the job's calls and their planned failures, so it determines how often each
// function is called and how the job ends. The handler and the rules both read it.

package routine

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/rebasejobs/rebase"
)

// A shape is a family of scripts.
type shape string

const (
	plainJob     shape = "plain"
	loop         shape = "loop" // repeats its stages until the harness ends the round
	parallelLoop shape = "parallel loop"
	parallel     shape = "parallel"
	saga         shape = "saga"
	mailing      shape = "mailing" // a loop that only logs the errors of its steps, each of which has a goroutine
	fanOut       shape = "fan-out" // a parallel loop that only logs them
	importer     shape = "import"  // has no step, works until the round ends, and returns nil if its context ends first
)

var shapes = []shape{plainJob, loop, parallelLoop, parallel, saga, mailing, fanOut, importer}

func (s shape) loops() bool { return s == loop || s == parallelLoop }

func (s shape) toleratesErrors() bool { return s == mailing || s == fanOut }

// A kind is the way in which the handler makes a call.
type kind string

const (
	direct kind = "handler" // outside of any step
	step   kind = "Step"
	stepTx kind = "StepTx"
	try    kind = "Try"
	tryTx  kind = "TryTx"
	sleep  kind = "Sleep" // has no function; the job continues in a new run
)

func (k kind) inTx() bool { return k == stepTx || k == tryTx }

// A call is one function of a job.
type call struct {
	Name   string
	Kind   kind
	Takes  time.Duration
	Fails  int    // the number of its first calls that fail
	Doomed bool   // no try or attempt is left after these failures
	Large  bool   // a later run reads its value in a statement of its own
	Quiet  bool   // it returns no error if its context ends before its work
	Inner  []call // the steps that its function makes
}

// planned returns how often the function must be called.
func (c call) planned() int {
	if c.Doomed {
		return c.Fails
	}
	return c.Fails + 1
}

// spare is the limit of attempts and tries that no job may reach. An outage can use one of a transaction.
const spare = 20

// limit returns the MaxAttempts of the call.
func (c call) limit() int {
	if c.Doomed {
		return c.Fails
	}
	return spare
}

// A stage contains calls that run at the same time.
type stage []call

// in returns the stage with the names that its calls have in a pass of the script.
func (s stage) in(pass int) stage {
	named := slices.Clone(s)
	for i := range named {
		named[i].Name = fmt.Sprintf("%s %d", named[i].Name, pass)
		named[i].Inner = stage(named[i].Inner).in(pass)
	}
	return named
}

type script struct {
	Shape  shape
	Round  int // of the harness; a loop ends with it
	Stages []stage
	Undo   []stage // follows a stage with a doomed try; the job then fails
}

// maxPasses keeps a loop below the limit of 1,000 steps.
const maxPasses = 240

func (s script) item(task string) rebase.Item {
	attempts := spare
	if s.Shape == plainJob {
		attempts = s.Stages[0][0].limit()
	}
	return rebase.Item{Task: task, Payload: s, Options: &rebase.EnqueueOptions{MaxAttempts: attempts}}
}

// expect returns the functions that a job calls in this number of passes, and its final status.
func (s script) expect(passes int) (calls []call, end rebase.Status) {
	for pass := range passes {
		for _, st := range s.Stages {
			calls = append(calls, functions(st.in(pass))...)
			if !slices.ContainsFunc(st, func(c call) bool { return c.Doomed }) {
				continue
			}
			for _, undo := range s.Undo {
				calls = append(calls, functions(undo.in(pass))...)
			}
			return calls, rebase.StatusFailed
		}
	}
	return calls, rebase.StatusSucceeded
}

// functions returns the calls that have a function, including the inner ones.
func functions(calls []call) (all []call) {
	for _, c := range calls {
		if c.Kind != sleep {
			all = append(all, c)
		}
		all = append(all, functions(c.Inner)...)
	}
	return all
}

// draw returns a call that succeeds. A transaction is short, because it holds a connection of the pool.
func draw(r *rand.Rand, name string, k kind) call {
	if k.inTx() {
		return call{Name: name, Kind: k, Takes: between(r, 0, longestCall/10)}
	}
	return call{Name: name, Kind: k, Takes: between(r, longestCall/3, longestCall)}
}

// quiet returns a call that hides its interruption.
func quiet(r *rand.Rand, name string, k kind) call {
	c := draw(r, name, k)
	c.Quiet = true
	return c
}

// flaky returns a call that fails up to two times, and then succeeds.
func flaky(r *rand.Rand, name string, k kind) call {
	c := draw(r, name, k)
	c.Fails = r.IntN(3)
	return c
}

// risky returns a flaky call, or in one of three cases a doomed one.
func risky(r *rand.Rand, name string, k kind) call {
	c := flaky(r, name, k)
	if r.IntN(3) == 0 {
		c.Fails++
		c.Doomed = true
	}
	return c
}

// loopScripts returns the loops of one slot. Three of them have no transaction and no planned failure, so they stay in
// their run during an outage.
func loopScripts(r *rand.Rand, round int) []script {
	outer := call{Name: "outer", Kind: step, Inner: []call{
		{Name: "first", Kind: step, Takes: longestCall / 2},
		{Name: "second", Kind: step, Takes: longestCall / 2},
	}}
	bounce := call{Name: "bounce", Kind: step, Doomed: true} // prevents the handover, so each deploy interrupts the run
	return []script{
		{Shape: mailing, Round: round, Stages: []stage{{bounce}, {quiet(r, "mail", step)}}},
		{Shape: importer, Round: round},
		{Shape: fanOut, Round: round, Stages: []stage{{bounce, draw(r, "a", step), quiet(r, "b", try), quiet(r, "c", stepTx)}}},
		{Shape: loop, Round: round, Stages: []stage{{draw(r, "think", step)}, {draw(r, "act", try)}}},
		{Shape: loop, Round: round, Stages: []stage{{outer}}},
		{Shape: loop, Round: round, Stages: []stage{
			{draw(r, "think", step)}, {draw(r, "save", stepTx)}, {draw(r, "book", tryTx)},
		}},
		{Shape: parallelLoop, Round: round, Stages: []stage{{draw(r, "a", step), draw(r, "b", step), draw(r, "c", try)}}},
		{Shape: parallelLoop, Round: round, Stages: []stage{{draw(r, "a", step), draw(r, "b", stepTx), flaky(r, "c", try)}}},
	}
}

// shortScripts returns jobs that end by themselves.
func shortScripts(r *rand.Rand) []script {
	quote := draw(r, "quote", step)
	quote.Large = r.IntN(2) == 0
	undo := []stage{{draw(r, "refund", stepTx), draw(r, "release", step)}, {flaky(r, "apologise", try)}}
	return []script{
		{Shape: plainJob, Stages: []stage{{draw(r, "mail", direct)}}},
		{Shape: plainJob, Stages: []stage{{risky(r, "mail", direct)}}},
		{Shape: parallel, Stages: []stage{
			{draw(r, "a", step), flaky(r, "b", step), draw(r, "c", stepTx), flaky(r, "d", try)},
			{draw(r, "join", stepTx)},
		}},
		{Shape: saga, Undo: undo, Stages: []stage{
			{quote}, {draw(r, "pause", sleep)}, {risky(r, "debit", tryTx)}, {risky(r, "ship", try)},
		}},
	}
}
