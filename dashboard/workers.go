package dashboard

import (
	"context"
	"fmt"
	"net/url"
	"slices"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/display/format"
	"github.com/rebasejobs/rebase/internal/display/selection"
	"github.com/rebasejobs/rebase/internal/health"
)

// The screen "workers" shows how busy the workers are, which job has run longest, and when the jobs of a silent worker
// run again. An operator who knows that a silent worker is dead can reclaim them.

type workersPage struct {
	Heading string
	crew
}

// A crew is the data of the template "silent".
type crew struct{ Alive, Silent []health.Worker }

func (v *view) crew(ctx context.Context) (c crew, err error) {
	list, err := health.Workers(ctx, v.Pool)
	for _, w := range list {
		if w.Alive {
			c.Alive = append(c.Alive, w)
		} else {
			c.Silent = append(c.Silent, w)
		}
	}
	return c, err
}

func (v *view) workers(ctx context.Context) (page, error) {
	c, err := v.crew(ctx)
	if err != nil {
		return page{}, err
	}
	p := &workersPage{crew: c}
	alive, silent := len(p.Alive), len(p.Silent)
	switch {
	case alive+silent == health.MaxWorkers:
		p.Heading = "Of the first " + format.Plural(health.MaxWorkers, "worker") + ", " + format.Number(alive) + " are alive"
	case alive == 0:
		p.Heading = "No worker is alive"
	default:
		p.Heading = format.Either(alive, "worker is alive", "workers are alive")
	}
	if n := len(slices.DeleteFunc(slices.Clone(p.Alive), func(w health.Worker) bool { return !w.Stopping })); n > 0 {
		p.Heading += " (" + format.Number(n) + " shutting down)"
	}
	if silent > 0 {
		p.Heading += ", and " + format.Either(silent, "has gone silent", "have gone silent")
	}
	return page{file: "workers.html", Title: format.Plural(alive, "worker"), Data: p}, nil
}

func (v *view) askReclaim(ctx context.Context) (question, error) {
	id := v.Query.Get("worker")
	list, err := health.Workers(ctx, v.Pool)
	if err != nil {
		return question{}, err
	}
	i := slices.IndexFunc(list, func(w health.Worker) bool { return w.ID == id })
	if i < 0 {
		return question{}, &rebase.PayloadError{Field: "worker", Reason: fmt.Sprintf("%.80q holds no jobs. Other workers may have taken them back", id)}
	}
	w := list[i]
	return question{
		Heading: "Reclaim the jobs of " + id + "?", Button: "Reclaim the jobs", Back: "workers",
		Effects: []string{w.LastSign(v.Now), health.ReclaimCondition, health.ReclaimEffect},
		Action:  selection.Link("workers", url.Values{"do": {"reclaim"}, "worker": {id}}),
	}, nil
}

func (v *view) workerState(ctx context.Context) (state, error) {
	heard, err := health.HeardSince(ctx, v.Pool, v.Query.Get("worker"), v.shown)
	return state{change: "the worker has sent a heartbeat", changed: heard}, err
}

func (v *view) reclaim(ctx context.Context) (e effect, err error) {
	e = v.effectOn("worker")
	e.jobs, err = v.Queue.Reclaim(ctx, v.Query.Get("worker"))
	e.report.Set("n", fmt.Sprint(e.jobs))
	return e, err
}
