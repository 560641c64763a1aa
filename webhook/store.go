package webhook

// The source of endpoints. A delivery contains only the id of its endpoint, and each attempt gets the endpoint from the
// store. An edited endpoint is therefore used immediately, and no secret is stored with the delivery. ErrNotFound and
// ErrDisabled end a delivery. After any other error of a store, the attempt is retried.

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"maps"
	"slices"

	"github.com/jackc/pgx/v5"
	"github.com/rebasejobs/rebase/webhook/internal/syntax"
)

// A [Store] returns these errors, wrapped or not, for an endpoint that must not be used. Deliveries to it end as
// cancelled.
var (
	ErrNotFound = errors.New("webhook: no such endpoint")
	ErrDisabled = errors.New("webhook: endpoint is disabled")
)

// A Store returns endpoints. It must be safe for concurrent use.
type Store interface {
	// Endpoint returns the current endpoint. If the endpoint must not be used, it returns
	// [ErrNotFound] or [ErrDisabled]. After any other error, the delivery is retried.
	Endpoint(ctx context.Context, id string) (Endpoint, error)
}

// A Disabler is a [Store] that can disable an endpoint. From then on, its method Endpoint returns [ErrDisabled]. The
// dispatcher passes the reason "status 410". The dashboard passes the operator's name and the text that the operator
// has entered. Disable must return nil if the endpoint is already disabled or does not exist.
type Disabler interface {
	Disable(ctx context.Context, id, reason string) error
}

// An Enabler is a [Store] that can enable an endpoint again after Disable. Enable returns [ErrNotFound], wrapped or
// not, if the endpoint does not exist, and nil if it is already enabled.
type Enabler interface {
	Enable(ctx context.Context, id string) error
}

// A Lister is a [Store] that lists its endpoints, for [Dispatcher.Publish] and for a dashboard.
type Lister interface {
	// Endpoints lists all endpoints by id or, if event is not "", the enabled endpoints whose Events
	// match it. If tx is not nil and the store is in the same database, it must read in tx: a second
	// connection for each Publish could exhaust the pool. An error ends the list.
	Endpoints(ctx context.Context, tx pgx.Tx, event string) iter.Seq2[EndpointState, error]
}

// An EndpointState describes an endpoint without its secrets.
type EndpointState struct {
	ID       string
	Host     string // scheme and host of the URL; "" if the URL is invalid
	Events   []string
	Disabled string // the reason; "" if the endpoint is enabled
}

// Static returns a Store with a copy of the endpoints. It does not validate them. As with any Store, an invalid
// endpoint is rejected when it is used. The store is also a [Lister]. If the Events of any endpoint are invalid,
// [Dispatcher.Publish] returns an error that contains a [*EndpointError].
func Static(endpoints map[string]Endpoint) Store {
	fixed := make(static, len(endpoints))
	for id, e := range endpoints {
		fixed[id] = e.clone()
	}
	return fixed
}

type static map[string]Endpoint

func (s static) Endpoint(_ context.Context, id string) (Endpoint, error) {
	e, ok := s[id]
	if !ok {
		return Endpoint{}, fmt.Errorf("%w: %s", ErrNotFound, syntax.Quote(id))
	}
	// The caller gets a copy, because it adds headers while other goroutines read the endpoint.
	return e.clone(), nil
}

// Endpoints implements [Lister].
func (s static) Endpoints(_ context.Context, _ pgx.Tx, event string) iter.Seq2[EndpointState, error] {
	return func(yield func(EndpointState, error) bool) {
		var patterns []string
		if event != "" {
			var err error
			if patterns, err = s.patterns(event); err != nil {
				yield(EndpointState{}, err)
				return
			}
		}
		for _, id := range slices.Sorted(maps.Keys(s)) {
			e := s[id]
			selected := event == "" || e.subscribes(patterns)
			if selected && !yield(e.state(id), nil) {
				return
			}
		}
	}
}

// patterns returns the patterns that match the event, or an error if an endpoint has an invalid one. Without the error,
// the endpoint would miss events, and there would be no delivery that could contain the reason.
func (s static) patterns(event string) ([]string, error) {
	for _, id := range slices.Sorted(maps.Keys(s)) {
		if err := checkEvents(s[id].Events); err != nil {
			return nil, fmt.Errorf("webhook: endpoint %s: %w", syntax.Quote(id), err)
		}
	}
	return syntax.Matching(event)
}

// state returns the description of an enabled endpoint.
func (e Endpoint) state(id string) EndpointState {
	state := EndpointState{ID: id, Events: slices.Clone(e.Events)}
	if u, err := parseURL(trimURL(e.URL)); err == nil {
		state.Host = u.Scheme + "://" + u.Host
	}
	return state
}

// subscribes reports whether the endpoint's Events contain one of the patterns.
func (e Endpoint) subscribes(patterns []string) bool {
	return slices.ContainsFunc(e.Events, func(p string) bool { return slices.Contains(patterns, p) })
}
