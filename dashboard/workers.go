package dashboard

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"time"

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
	case alive == 1:
		p.Heading = "1 worker is alive"
	default:
		p.Heading = format.Number(alive) + " workers are alive"
	}
	switch {
	case silent == 1:
		p.Heading += ", and 1 has gone silent"
	case silent > 1:
		p.Heading += ", and " + format.Number(silent) + " have gone silent"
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
		Action:  selection.Link("workers", url.Values{"do": {"reclaim"}, "worker": {id}, "seen": {w.Seen.UTC().Format(time.RFC3339Nano)}}),
	}, nil
}

func (v *view) reclaim(ctx context.Context) (effect, error) {
	id := v.Query.Get("worker")
	e := effect{about: []any{"worker", id}}
	seen, err := time.Parse(time.RFC3339, v.Query.Get("seen"))
	if err != nil {
		return e, &rebase.PayloadError{Field: "seen", Reason: fmt.Sprintf("%.40q is not a time", v.Query.Get("seen"))}
	}
	e.jobs, err = health.ReclaimUnheard(ctx, v.Queue, id, seen)
	e.page = redirect("workers", url.Values{"did": {"reclaim"}, "worker": {id}, "n": {fmt.Sprint(e.jobs)}})
	if errors.Is(err, health.ErrHeard) {
		e.page = message(http.StatusConflict, "The worker is alive", "Nothing was changed: "+err.Error()+".")
	}
	return e, err
}
