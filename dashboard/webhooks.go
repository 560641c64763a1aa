package dashboard

import (
	"cmp"
	"context"
	"encoding/json"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"time"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/bridge"
	"github.com/rebasejobs/rebase/internal/display/format"
	"github.com/rebasejobs/rebase/internal/display/selection"
	"github.com/rebasejobs/rebase/internal/health"
	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/schema"
	"github.com/rebasejobs/rebase/internal/store/listing"
	"github.com/rebasejobs/rebase/webhook"
)

// The screen "webhooks" shows which endpoints fail, and the latest deliveries. The lane of a delivery is the id of its
// endpoint.

type webhooksPage struct {
	Endpoints        []endpoint // at most shownEndpoints
	Failing          []endpoint
	Last             []delivery
	Back             time.Time // if the search for the latest deliveries ended early, the time that it reached
	Listed           bool      // the store lists its endpoints
	Enables, Disable bool      // what the store can do
	All              int       // number of endpoints
	Counted          bool      // some counts are lower bounds
	paused           []string  // the result of pausedSQL
}

// An endpoint is an endpoint with its deliveries.
type endpoint struct {
	webhook.EndpointState
	health.Deliveries
	Jobs   string // the address of its deliveries
	Error  string // of its latest failure; "" if it is unknown or hidden
	Paused bool   // its lane or the whole task is paused
	Lane   string // the id, for actions; "" if it is redacted

	lane string // the id, even if it is redacted
}

// A delivery is the job of a delivery.
type delivery struct {
	*rebase.Job
	Event    string // "" if this user may not see the payload
	Disabled bool   // its endpoint is disabled, so another delivery would be cancelled
}

// shownEndpoints is the maximum number of endpoints in the table.
const shownEndpoints = 500

// pausedSQL returns the paused lanes of a task, and "" if the task is paused. It relies on the primary keys.
const pausedSQL = `select l.lane from rebase.limits l where l.task = $1 and l.paused union all select '' from rebase.paused p where p.task = $1`

// store returns the store of the endpoints, or nil.
func (v *view) store() any {
	if v.Webhooks == nil {
		return nil
	}
	return bridge.Store(v.Webhooks)
}

func (v *view) webhooks(ctx context.Context) (page, error) {
	if !v.HasWebhooks() {
		return noPage, nil
	}
	store := v.store()
	lister, listed := store.(webhook.Lister)
	_, enables := store.(webhook.Enabler)
	_, disables := store.(webhook.Disabler)
	p := &webhooksPage{Listed: listed, Enables: enables, Disable: disables}
	byID, more, err := health.CountDeliveries(ctx, v.Pool)
	if err == nil {
		err = v.Pool.Read(ctx, pg.Statement{SQL: pausedSQL, Args: []any{webhook.Task}, Rows: pg.Column(&p.paused)})
	}
	if err != nil {
		return page{}, err
	}
	p.Counted = more
	if !listed {
		lister = webhook.Static(nil).(webhook.Lister)
		for _, id := range slices.Sorted(maps.Keys(byID)) {
			p.add(v, webhook.EndpointState{ID: id}, byID[id])
		}
	}
	for state, err := range lister.Endpoints(ctx, nil, "") {
		if err != nil {
			return message(http.StatusServiceUnavailable, "The store cannot list the endpoints", err.Error()), nil
		}
		p.add(v, state, byID[state.ID])
	}
	p.sort()
	v.optional(ctx, "the errors of the endpoints", v.endpointErrors(ctx, p.Shown()))
	v.optional(ctx, "the latest deliveries", v.deliveries(ctx, p))
	return page{file: "webhooks.html", Title: p.heading(), Data: p}, nil
}

// add adds an endpoint with the counts of its deliveries.
func (p *webhooksPage) add(v *view, state webhook.EndpointState, counts health.Deliveries) {
	e := endpoint{EndpointState: state, Deliveries: counts, Lane: state.ID, lane: state.ID}
	jobs := url.Values{"task": {webhook.Task}, "lane": {state.ID}}
	if lane, whole := v.VisibleLane(webhook.Task, state.ID); !whole {
		jobs.Del("lane")
		e.Lane = ""
		if !p.Listed { // otherwise the id is part of the configuration
			e.ID = cmp.Or(lane, "a hidden endpoint")
		}
	}
	e.Jobs = selection.Link("jobs", jobs)
	e.Paused = p.TaskPaused() || slices.Contains(p.paused, state.ID)
	if e.Disabled != "" || e.Paused || e.Fails() {
		p.Failing = append(p.Failing, e)
	}
	p.Endpoints = append(p.Endpoints, e)
}

// sort puts the endpoints with the most failures first, and cuts the table. A table that has all endpoints stays in
// the order of the store.
func (p *webhooksPage) sort() {
	worst := func(x, y endpoint) int { return cmp.Compare(y.Retrying+y.Recent, x.Retrying+x.Recent) }
	slices.SortStableFunc(p.Failing, worst)
	p.All = len(p.Endpoints)
	if p.All > shownEndpoints {
		slices.SortStableFunc(p.Endpoints, worst)
		p.Endpoints = p.Endpoints[:shownEndpoints]
	}
	if !p.Listed {
		p.Endpoints = nil // only those with deliveries are known
	}
}

func (p *webhooksPage) heading() string {
	n := len(p.Failing)
	failing := format.Plural(n, "endpoint")
	if p.Listed {
		failing = format.Number(n) + " of " + format.Plural(p.All, "endpoint")
	}
	switch {
	case n == 1:
		return failing + " does not take all deliveries"
	case n > 1:
		return failing + " do not take all deliveries"
	case !p.Listed:
		return "The latest deliveries"
	case p.All == 0:
		return "There are no endpoints"
	}
	return "No endpoint has trouble with its deliveries"
}

// deliveries reads the latest deliveries that have ended. They are searched by time, for a fraction of the page's time.
func (v *view) deliveries(ctx context.Context, p *webhooksPage) error {
	ctx, cancel := context.WithTimeout(ctx, v.glance)
	defer cancel()
	s := new(selection.Found)
	latest := rebase.Filter{Task: webhook.Task, Newest: true, FinishedBefore: v.Now}
	err := v.Search(ctx, s, selection.Selection{Filter: latest, Payloads: listing.WholePayloads}, 20)
	for _, j := range s.Jobs {
		var payload struct{ Event string }
		_ = json.Unmarshal(j.Payload, &payload) // an unknown event is not shown
		disabled := slices.ContainsFunc(p.Failing, func(e endpoint) bool { return e.lane == j.Lane && e.Disabled != "" })
		p.Last = append(p.Last, delivery{j, payload.Event, disabled})
	}
	p.Back = s.Back
	return err
}

// TaskPaused reports whether all deliveries are paused.
func (p *webhooksPage) TaskPaused() bool { return slices.Contains(p.paused, "") }

// Task returns the task of deliveries.
func (*webhooksPage) Task() string { return webhook.Task }

// Shown returns the endpoints whose trouble the page describes.
func (p *webhooksPage) Shown() []endpoint { return p.Failing[:min(len(p.Failing), 10)] }

// failedDeliveriesSQL returns a failed delivery of each of the endpoints $2: the one that is due last, by
// jobs_unfinished, or else the newest among the latest $3 dead letters, by jobs_dead.
const failedDeliveriesSQL = `
select coalesce(
  (select u.id
  from (
    select p.id, p.last_error from rebase.jobs p
    where p.finished_at is null and p.crashes = 0 and p.task = $1 and p.lane = l.lane and p.run_at < ` + schema.Parked + `
    order by p.run_at desc, p.id desc
    limit $3) u
  where u.last_error is not null
  limit 1),
  (select d.id
  from (select p.id, p.lane from rebase.jobs p where p.dead and p.task = $1 order by p.finished_at desc limit $3) d
  where d.lane = l.lane
  limit 1), 0)
from unnest($2::text[]) l (lane)`

// endpointErrors sets the errors of the endpoints. It reads whole jobs, because Redact needs them.
func (v *view) endpointErrors(ctx context.Context, list []endpoint) error {
	if len(list) == 0 || !v.Texts() {
		return nil
	}
	var lanes []string
	for _, e := range list {
		lanes = append(lanes, e.lane)
	}
	var ids []int64
	err := v.Pool.Read(ctx, pg.Statement{SQL: failedDeliveriesSQL, Args: []any{webhook.Task, lanes, selection.MaxGrouped}, Rows: pg.Column(&ids)})
	if err != nil {
		return err
	}
	jobs, err := v.ByID(ctx, ids)
	for id, j := range jobs {
		list[slices.Index(ids, id)].Error = j.LastError
	}
	return err
}

// changeEndpoint runs an action on an endpoint or on a delivery.
func (v *view) changeEndpoint(ctx context.Context) (effect, error) {
	do, id := v.Query.Get("do"), v.Query.Get("endpoint")
	e := v.effectOn("endpoint")
	if s, ok := v.store().(webhook.Enabler); ok && do == "enable" {
		return e, s.Enable(ctx, id)
	}
	if s, ok := v.store().(webhook.Disabler); ok && do == "disable" {
		return e, s.Disable(ctx, id, v.reason("disabled"))
	}
	if v.Webhooks == nil || do != "ping" {
		return e, rebase.ErrNotFound
	}
	if err := v.Webhooks.Ping(ctx, id); err != nil {
		e.report = nil
		e.asks = true // a second click gets its own answer
		e.page = message(http.StatusOK, "The endpoint "+id+" has not accepted the ping: "+err.Error(), "", Link{"Back", selection.Link(v.home())})
	}
	return e, nil
}

// endpointState has the reason for which the endpoint is disabled, if its store lists it.
func (v *view) endpointState(ctx context.Context) (state, error) {
	s := state{change: "the endpoint has changed"}
	if lister, ok := v.store().(webhook.Lister); ok {
		for e, err := range lister.Endpoints(ctx, nil, "") {
			if err != nil || e.ID == v.Query.Get("endpoint") {
				s.values = map[string]any{"disabled": e.Disabled}
				return s, err
			}
		}
	}
	return s, nil
}

// resend offers to send the deliveries again that were cancelled while an endpoint was disabled. It can return nil.
func (v *view) resend(endpoint string) *Link {
	if v.Operator == "" || endpoint == "" {
		return nil
	}
	of := url.Values{"status": {string(rebase.StatusCancelled)}, "task": {webhook.Task}, "lane": {endpoint}, "error": {webhook.ErrDisabled.Error()}}
	return &Link{"Send them again…", v.Via(selection.Link("confirm", url.Values{"do": {"redrive"}, "of": {of.Encode()}}))}
}
