// Package table reads and writes rebase.webhook_endpoints, the table in which a webhook.PGStore keeps its endpoints.
//
// The URL, the secrets and the headers of an endpoint are in the column sealed. This package does not seal or open
// them, and does not validate anything. Migrate creates the table and updates it.
package table

import (
	"context"
	"fmt"
	"strings"

	"github.com/rebasejobs/rebase/internal/pg"
)

// Endpoints is the table. It is safe for concurrent use.
type Endpoints struct {
	Pool pg.Pool
}

const endpointSQL = `select sealed, disabled_at is not null, events from rebase.webhook_endpoints where id = $1`

// Read returns the columns of an endpoint. The error is pgx.ErrNoRows if the endpoint does not exist.
func (e *Endpoints) Read(ctx context.Context, id string) (sealed []byte, disabled bool, events []string, err error) {
	err = e.Pool.QueryRow(ctx, endpointSQL, id).Scan(&sealed, &disabled, &events)
	return sealed, disabled, events, advise(err)
}

const putSQL = `
insert into rebase.webhook_endpoints (id, sealed, target, events)
values ($1, $2, $3, $4)
on conflict (id) do update
set sealed = excluded.sealed, target = excluded.target, events = excluded.events,
  disabled_at = null, disabled_reason = null, updated_at = statement_timestamp()`

// Write stores and enables an endpoint. It replaces the endpoint that has the same id. target is the readable part of
// the URL.
func (e *Endpoints) Write(ctx context.Context, id string, sealed []byte, target string, events []string) error {
	_, err := e.Pool.Exec(ctx, putSQL, id, sealed, target, events)
	return advise(err)
}

// Delete removes an endpoint, if it exists.
func (e *Endpoints) Delete(ctx context.Context, id string) error {
	_, err := e.Pool.Exec(ctx, `delete from rebase.webhook_endpoints where id = $1`, id)
	return advise(err)
}

const disableSQL = `
update rebase.webhook_endpoints
set disabled_at = statement_timestamp(), disabled_reason = $2, updated_at = statement_timestamp()
where id = $1 and disabled_at is null`

// Disable disables an endpoint, if it exists and is enabled. It replaces the bytes of the reason that are not valid
// text.
func (e *Endpoints) Disable(ctx context.Context, id, reason string) error {
	reason = strings.ToValidUTF8(strings.ReplaceAll(reason, "\x00", "\ufffd"), "\ufffd")
	_, err := e.Pool.Exec(ctx, disableSQL, id, reason)
	return advise(err)
}

const enableSQL = `
update rebase.webhook_endpoints
set disabled_at = null, disabled_reason = null,
  updated_at = case when disabled_at is null then updated_at else statement_timestamp() end
where id = $1`

// Enable enables an endpoint, and reports whether it exists.
func (e *Endpoints) Enable(ctx context.Context, id string) (found bool, err error) {
	tag, err := e.Pool.Exec(ctx, enableSQL, id)
	return tag.RowsAffected() > 0, advise(err)
}

// advise adds the next step if the table or a column does not exist, because Queue.Migrate does not create them.
func advise(err error) error {
	switch pg.StatementState(err) {
	case "42P01": // undefined_table
		return fmt.Errorf("the table is missing; call PGStore.Migrate: %w", err)
	case "42703": // undefined_column
		return fmt.Errorf("a column is missing; call PGStore.Migrate: %w", err)
	}
	return err
}
