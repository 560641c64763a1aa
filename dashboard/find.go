package dashboard

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/display/selection"
)

// The search field in the head of each page takes an id or a key. A number can be both, for example the id of one
// customer's job and the key of another customer's order. If an unfinished job has that key, the search leads to the
// jobs with the key, and that page also offers the job with the id. No index has the keys of ended jobs and of events,
// so the search for an id does not wait for them. The page of the job links to these searches.

// find leads to the job with an id, which may follow a "#", or to the jobs with a key.
func (v *view) find(ctx context.Context, text string) (page, error) {
	id, _ := strconv.ParseInt(strings.TrimPrefix(text, "#"), 10, 64) // there is no job 0
	err := rebase.ErrNotFound
	if id != 0 {
		_, err = v.Queue.Job(ctx, id)
	}
	switch {
	case errors.Is(err, rebase.ErrNotFound):
		return redirect("jobs", url.Values{v.findKey(ctx, text): {text}}), nil
	case err != nil:
		return page{}, err
	case v.glimpse(ctx, rebase.Filter{IdempotencyKey: text, Unfinished: true}):
		return redirect("jobs", url.Values{"key": {text}, "or-job": {fmt.Sprint(id)}}), nil
	}
	return redirect("job", url.Values{"id": {fmt.Sprint(id)}, "find": {text}}), nil
}

// findKey returns the parameter of the list that has jobs with a key, or "key" if it has found none. Jobs of events
// have the topic before their key. A JSON object that is not a job's key selects by the fields of the payload.
func (v *view) findKey(ctx context.Context, key string) (param string) {
	ofJob := v.glimpse(ctx, rebase.Filter{IdempotencyKey: key, Unfinished: true}) ||
		v.glimpse(ctx, rebase.Filter{IdempotencyKey: key, FinishedAfter: time.Unix(0, 0), Newest: true})
	switch {
	case ofJob:
	case v.ByFields(key):
		return "fields"
	case v.glimpse(ctx, rebase.Filter{EventKey: key, Newest: true}):
		return "event"
	}
	return "key"
}

// glimpse reports whether a short search finds a job.
func (v *view) glimpse(ctx context.Context, f rebase.Filter) bool {
	ctx, cancel := context.WithTimeout(ctx, 2*v.glance)
	defer cancel()
	s := new(selection.Found)
	_ = v.Search(ctx, s, selection.Selection{Filter: f}, 1) // the next page repeats the search, or links to it
	return len(s.Jobs) > 0
}
