package progress

// Handlers wait at the gate until the story chooses their ending. Therefore the story knows which slots are busy.

import (
	"context"
	"errors"
	"sync"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
)

type gate struct {
	mu     sync.Mutex
	runs   []*run
	choose func(*rebase.Job) ending // if not nil, the gate is open
}

// A run is a call of a handler.
type run struct {
	*rebase.Job
	ending chan ending
	left   bool // the handler no longer waits; guarded by the gate's mu
}

var succeeds = ending{name: "succeeds"}

func (w *world) handler(q *rebase.Queue) rebase.Handler {
	return func(ctx context.Context, j *rebase.Job) error {
		w.story.add("        job %d (%s/%s) starts on %s with %s", j.ID, j.Task, j.Lane, j.LockedBy, j.Payload)
		r := w.gate.enter(j)
		select {
		case e := <-r.ending:
			if e.do == nil {
				return e.returns
			}
			err := e.do(ctx, q, j)
			if err != nil && !errors.Is(err, harness.ErrBoom) && !errors.Is(err, errWaits) {
				w.t.Errorf("job %d %s: %v", j.ID, e.name, err)
			}
			return err
		case <-ctx.Done():
			w.gate.release(succeeds, func(other *run) bool { return other == r })
			return ctx.Err()
		}
	}
}

func (g *gate) enter(j *rebase.Job) *run {
	g.mu.Lock()
	defer g.mu.Unlock()
	r := &run{Job: new(*j), ending: make(chan ending, 1), left: g.choose != nil}
	if r.left {
		r.ending <- g.choose(j)
	}
	g.runs = append(g.runs, r)
	return r
}

// release ends the waiting handlers that match.
func (g *gate) release(e ending, match func(*run) bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, r := range g.runs {
		if !r.left && match(r) {
			r.left = true
			r.ending <- e
		}
	}
}

// open ends the waiting handlers. Later handlers do not wait, and call choose, one at a time.
func (g *gate) open(choose func(*rebase.Job) ending) {
	g.mu.Lock()
	g.choose = choose
	g.mu.Unlock()
	g.release(succeeds, func(*run) bool { return true })
}

// history returns all runs in the order of their start.
func (g *gate) history() []run {
	g.mu.Lock()
	defer g.mu.Unlock()
	list := make([]run, len(g.runs))
	for i, r := range g.runs {
		list[i] = *r
	}
	return list
}
