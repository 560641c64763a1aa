package dashboard

import (
	"cmp"
	"context"
	"errors"
	"net/url"
	"strconv"
	"time"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/display/selection"
)

// The search field in the head of each page takes an id or a key. A number can be both, for example the id of one
// customer's job and the key of another customer's order. The search then leads to the jobs with the key, and that
// page also offers the job with the id. No index has the keys of ended jobs, so the search for a key is short. If it
// ends early, the page of the job states that.

// find leads to the job with an id, or to the jobs with a key.
func (v *view) find(ctx context.Context, text string) (page, error) {
	id, err := v.existingID(ctx, text)
	if err != nil {
		return page{}, err
	}
	param, complete := v.findKey(ctx, text)
	switch {
	case id == "":
		return redirect("jobs", url.Values{cmp.Or(param, "key"): {text}}), nil
	case param != "":
		return redirect("jobs", url.Values{param: {text}, "or-job": {id}}), nil
	case !complete:
		return redirect("job", url.Values{"id": {id}, "find": {text}, "keys": {"unknown"}}), nil
	}
	return redirect("job", url.Values{"id": {id}, "find": {text}}), nil
}

// existingID returns the id of the job that a text names, or "" if the text is not the id of a job.
func (v *view) existingID(ctx context.Context, text string) (string, error) {
	id, err := strconv.ParseInt(text, 10, 64)
	if err != nil {
		return "", nil
	}
	job, err := v.Queue.Job(ctx, id)
	if errors.Is(err, rebase.ErrNotFound) {
		return "", nil
	}
	if err != nil {
		return "", err
	}
	return strconv.FormatInt(cmp.Or(job.ID, id), 10), nil
}

// findKey returns the parameter of the list that has jobs with a key, or "" if it has found none. complete then
// reports whether it has examined all jobs. Jobs of events have the topic before their key.
func (v *view) findKey(ctx context.Context, key string) (param string, complete bool) {
	complete = true
	for _, search := range []struct {
		param  string
		filter rebase.Filter
	}{
		{"key", rebase.Filter{IdempotencyKey: key, Unfinished: true}},
		{"key", rebase.Filter{IdempotencyKey: key, FinishedAfter: time.Unix(0, 0), Newest: true}},
		{"event", rebase.Filter{EventKey: key, Newest: true}},
	} {
		found, all := v.glimpse(ctx, search.filter)
		if found {
			return search.param, true
		}
		complete = complete && all
	}
	return "", complete
}

// glimpse reports whether a short search finds a job, and whether it has examined all jobs. An error only makes the
// search incomplete, because the next page reports it.
func (v *view) glimpse(ctx context.Context, f rebase.Filter) (found, complete bool) {
	ctx, cancel := context.WithTimeout(ctx, 2*v.glance)
	defer cancel()
	s := new(selection.Found)
	err := v.Search(ctx, s, selection.Selection{Filter: f}, 1)
	return len(s.Jobs) > 0, err == nil && s.Back.IsZero()
}
