package dashboard

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"time"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/display/selection"
	"github.com/rebasejobs/rebase/internal/payload"
	"github.com/rebasejobs/rebase/internal/store/details"
)

// The screen "value" shows the whole value of a step or a signal, which can be too large for the page of its job. As on
// that page, only a user who may see everything sees it.

type valuePage struct {
	Job         int64
	Name, Value string
}

// valueLink returns the address of the whole value of a step, a wait or a signal.
func valueLink(job int64, s rebase.StepInfo) string {
	return selection.Link("value", url.Values{
		"id": {fmt.Sprint(job)}, "kind": {string(s.Kind)}, "name": {s.Name}, "at": {s.At.Format(time.RFC3339Nano)},
	})
}

func (v *view) value(ctx context.Context) (page, error) {
	if !v.SeesAll() {
		return message(http.StatusForbidden, "You may not see the values of steps", "Only operators see them, and only if the dashboard has no Redact."), nil
	}
	id := v.jobID()
	name := v.Query.Get("name")
	if reason := payload.CheckTask(name); reason != "" {
		return page{}, &rebase.PayloadError{Field: "name", Reason: reason}
	}
	at, err := time.Parse(time.RFC3339Nano, v.Query.Get("at"))
	if err != nil {
		return page{}, &rebase.PayloadError{Field: "at", Reason: fmt.Sprintf("%.40q is not a time", v.Query.Get("at"))}
	}
	value, err := details.WholeValue(ctx, v.Pool, id, v.Query.Get("kind"), name, at)
	switch {
	case err != nil:
		return page{}, err
	case value == nil:
		return message(http.StatusNotFound, "There is no such value", "The job was deleted, or has begun again."), nil
	}
	return page{file: "value.html", Title: fmt.Sprintf("%s of job %d", name, id), Data: valuePage{id, name, string(value)}}, nil
}
