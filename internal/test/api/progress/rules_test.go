package progress

// The rules that apply to all areas: jobs start, Explain is right, and RunOnce leaves nothing.

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
)

const (
	// patience is the number of views in which the same event may be missing. A worker needs a few statements for any event. The
	// pauses add up to more than the first backoff or the interval of a schedule, and to far less than the time between heartbeats.
	patience  = 200
	viewPause = 15 * time.Millisecond
)

// step makes a call, waits until the queue is at rest, and checks the rules.
func (w *world) step(text string, call func() error) {
	w.at.step++
	w.story.add("%-7v %s", w.at, text)
	require.NoError(w.t, call(), "step %v: %s", w.at, text)
	after := w.rest()
	w.requireNoRepair(after)
	for _, k := range w.workers {
		if n := k.run.Claimer.Rescues(); n > k.rescues {
			k.rescues, w.rescued = n, append(w.rescued, w.at)
			w.story.add("        a timer of %s found jobs", k.name)
		}
	}
	for _, f := range w.features {
		if f.check != nil {
			f.check(w, w.view, after)
		}
	}
	w.view, w.discarding = after, false
}

// rest returns the first view in which no event is missing. The pause before it lets the workers fall asleep, so that the
// next step must wake them.
func (w *world) rest() *view {
	seen := map[string]int{}
	for views := 1; ; views++ {
		<-time.After(viewPause)
		v := w.observe()
		missing := w.missing(v)
		if missing == "" {
			return v
		}
		if seen[missing]++; seen[missing] == patience || views == 20*patience {
			w.fail(v, "%s", missing)
		}
	}
}

// missing returns an event that must still happen, or "".
func (w *world) missing(v *view) string {
	for _, f := range w.features {
		if f.awaits == nil {
			continue
		}
		if event := f.awaits(w, v); event != "" {
			return event
		}
	}
	for _, j := range v.where((*job).pending) {
		if v.soon(j.RunAt) {
			return fmt.Sprintf("%v does not become due", j)
		}
		if len(j.holds) == 0 {
			return fmt.Sprintf("%v may start, but does not", j)
		}
	}
	return w.misexplained(v)
}

// misexplained calls Explain for the waiting jobs whose situation has changed, and describes the first wrong answer.
func (w *world) misexplained(v *view) string {
	for _, j := range v.where((*job).pending) {
		situation := fmt.Sprint(j.Lane, j.RunAt, j.replaced, j.holds)
		if j.ID == 0 || w.explained[j.ID] == situation {
			continue
		}
		x, err := w.operator.Explain(w.ctx, j.ID)
		require.NoError(w.t, err)
		explains := func(f feature) bool { return f.explains != nil && f.explains(w, v, j, x) }
		if !slices.Contains(j.holds, x.Reason) && !slices.ContainsFunc(w.features, explains) {
			return fmt.Sprintf("%v is held by %v, but Explain returns %q: %v", j, j.holds, x.Reason, x)
		}
		w.explained[j.ID] = situation
	}
	return ""
}

// runOnce ends a story. Its first handlers end in all ways that have an immediate effect.
func (w *world) runOnce() {
	for _, f := range w.features {
		if f.beforeOnce != nil {
			f.beforeOnce(w)
		}
	}
	endings := slices.DeleteFunc(w.endings(), func(e ending) bool { return e.timed })
	left := 20
	w.gate.open(func(j *rebase.Job) ending {
		if left--; left < 0 {
			return succeeds
		}
		e := pick(w, endings...)
		w.story.add("        job %d %s", j.ID, e.name)
		return e
	})
	w.story.add("RunOnce")
	ctx, cancel := context.WithTimeout(w.ctx, time.Minute)
	defer cancel()
	_, err := w.newWorker().RunOnce(ctx)
	require.NoError(w.t, err)
	v := w.observe()
	if ctx.Err() != nil {
		w.fail(v, "RunOnce does not return")
	}
	for _, j := range v.where((*job).unfinished) {
		if j.Task == tickTask && !w.view.job(j.ID).pending() {
			continue // a slot can come while RunOnce returns
		}
		if j.claimed() || slices.Equal(j.holds, []rebase.Reason{rebase.ReasonUnserved}) {
			w.fail(v, "RunOnce has left %v, which could run", j)
		}
	}
}
