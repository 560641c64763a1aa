// Package table creates and updates the tables in which a webhook.PGStore keeps its endpoints. Their versions are
// separate from those of the queue's tables, because only a service with a PGStore has them. Migrate runs in one
// transaction under an advisory lock, so any number of processes can call it at the same time.
package table

import (
	"context"
	_ "embed"
	"fmt"
	"log/slog"
	"strings"

	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/schema"
)

var (
	//go:embed migrations/0001_endpoints.sql
	endpoints1 string
	//go:embed migrations/0002_events.sql
	events2 string
)

// migrations are in order. The version of a migration is its position, beginning with 1. The second and later ones must
// be idempotent: in a copy of the tables without their rows, Migrate begins after the first.
var migrations = []string{endpoints1, events2}

// createSchema is the first statement of the first migration.
const createSchema = "create schema if not exists rebase;"

// Migrate creates the tables, or updates them to the newest version. It does not change newer tables. It waits for
// locks until ctx ends.
func Migrate(ctx context.Context, pool pg.Pool) error {
	err := schema.Change(ctx, pool, pool.Schema.Logger(slog.Default()), func(tx pg.Tx, w *schema.Waiter) error { return migrate(ctx, tx, w) })
	if pg.IsForbidden(err) {
		return fmt.Errorf("the role is not allowed to create or change the tables; call Migrate as the owner of the schema %s or, if there is no such schema, as a role that may create it: %w", pool.Schema.Name(), err)
	}
	return err
}

// stateSQL runs first, because a statement fails if it names a table that does not exist.
const (
	stateSQL = `
select to_regnamespace('rebase') is not null,
  to_regclass('rebase.webhook_migrations') is not null,
  to_regclass('rebase.webhook_endpoints') is not null`
	versionSQL = `select coalesce(max(version), 0) from rebase.webhook_migrations`
	recordSQL  = `insert into rebase.webhook_migrations (version) values (1)`
)

func migrate(ctx context.Context, tx pg.Tx, w *schema.Waiter) error {
	var hasSchema, versions, endpoints bool
	if err := tx.QueryRow(ctx, stateSQL).Scan(&hasSchema, &versions, &endpoints); err != nil {
		return err
	}
	switch {
	case endpoints && !versions:
		return missingTable(tx.Schema, "webhook_migrations", "webhook_endpoints")
	case versions && !endpoints:
		return missingTable(tx.Schema, "webhook_endpoints", "webhook_migrations")
	}
	version := 0
	if versions {
		if err := tx.QueryRow(ctx, versionSQL).Scan(&version); err != nil {
			return err
		}
		if version == 0 { // the tables were copied by pg_dump -s, or truncated
			if _, err := tx.Exec(ctx, recordSQL); err != nil {
				return err
			}
			version = 1
		}
	}
	if !endpoints {
		if err := schema.CheckHiding(ctx, tx, schema.Created(endpoints1)); err != nil {
			return err
		}
	}
	if endpoints && version < len(migrations) {
		if err := w.Lock(ctx, tx, schema.Lock{Table: "webhook_endpoints", Mode: schema.StopsReaders}); err != nil {
			return err
		}
	}
	for ; version < len(migrations); version++ {
		sql := migrations[version]
		if hasSchema {
			// PostgreSQL requires the right to create schemas even if this one exists.
			sql = strings.Replace(sql, createSchema, "", 1)
		}
		if err := tx.Script(ctx, sql+schema.HandOverSQL(schema.Created(sql)...)); err != nil {
			return err
		}
	}
	return nil
}

func missingTable(s pg.Schema, missing, other string) error {
	return fmt.Errorf(s.SQL("table rebase.%s is missing although rebase.%s exists: restore it from a backup or, to begin without endpoints, drop rebase.%s"),
		missing, other, other)
}
