package table

// The listing of endpoints. The statements run in the caller's transaction, with an unknown search_path. Therefore
// every function, type and operator has its schema. No statement may fail because of a missing column, because the
// failure would abort the transaction.

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/rebasejobs/rebase/internal/pg"
)

const (
	// listSQL uses the primary key for the order. Like endpointSQL, it also works without the column events.
	listSQL = `
select e.id, e.target, pg_catalog.array_to_json(e.events)::pg_catalog.text, e.disabled_at is not null, coalesce(e.disabled_reason, '')
from (values (null::pg_catalog.text[])) as version1 (events)
cross join lateral (
  select id, target, events, disabled_at, disabled_reason
  from rebase.webhook_endpoints
) as e
order by e.id`

	// SubscribersSQL uses webhook_endpoints_events to find the endpoints. It is exported for the test of its plan.
	SubscribersSQL = `
select id, target, pg_catalog.array_to_json(events)::pg_catalog.text, false, ''
from rebase.webhook_endpoints
where events operator(pg_catalog.&&) $1::pg_catalog.text[]
and disabled_at is null
order by id`
)

// A State describes an endpoint without its secrets. Its fields are those of webhook.EndpointState.
type State struct {
	ID       string
	Host     string
	Events   []string
	Disabled string
}

// List lists all endpoints by id or, if patterns is not nil, the enabled endpoints whose events contain one of the
// patterns. If tx is not nil, List reads in tx, which stays usable if the table has no events yet.
func (e *Endpoints) List(ctx context.Context, tx pgx.Tx, patterns []string) ([]State, error) {
	var db pg.Querier = e.Pool
	if tx != nil {
		db = e.Pool.Join(tx)
	}
	sql := listSQL
	var args []any
	if patterns != nil {
		if err := e.requireEvents(ctx, db); err != nil {
			return nil, err
		}
		sql = SubscribersSQL
		args = []any{patterns}
	}
	rows, err := db.Query(ctx, sql, args...)
	if err != nil {
		return nil, advise(err)
	}
	states, err := pgx.CollectRows(rows, scanState)
	return states, advise(err)
}

// scanState reads the events as JSON, because a transaction that is adapted from database/sql knows no arrays.
func scanState(row pgx.CollectableRow) (state State, err error) {
	var events *string
	var disabled bool
	var reason string
	if err := row.Scan(&state.ID, &state.Host, &events, &disabled, &reason); err != nil {
		return state, err
	}
	if disabled {
		state.Disabled = cmp.Or(reason, "no reason given")
	}
	if events != nil {
		err = json.Unmarshal([]byte(*events), &state.Events)
	}
	return state, err
}

// errNoEvents is the error of requireEvents before Migrate has run.
var errNoEvents = errors.New("is missing or has no column events; call PGStore.Migrate")

const hasEventsSQL = `
select exists (
  select
  from pg_catalog.pg_attribute
  where attrelid operator(pg_catalog.=) pg_catalog.to_regclass('rebase.webhook_endpoints')
  and attname operator(pg_catalog.=) 'events'
  and not attisdropped
)`

// requireEvents returns errNoEvents if the table has no column events. A statement that names a missing column would
// abort the caller's transaction. Once the column exists, requireEvents sends no statement.
func (e *Endpoints) requireEvents(ctx context.Context, db pg.Querier) error {
	if e.hasEvents.Load() {
		return nil
	}
	var there bool
	if err := db.QueryRow(ctx, hasEventsSQL).Scan(&there); err != nil {
		return err
	}
	if !there {
		return fmt.Errorf("the table %s.webhook_endpoints %w", db.Translates().Name(), errNoEvents)
	}
	e.hasEvents.Store(true)
	return nil
}
