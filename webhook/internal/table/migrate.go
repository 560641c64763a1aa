package table

// The creation and the updates of the tables. Their versions are separate from those of the queue's tables, because only a
// service with a PGStore has them. Migrate runs in one transaction under an advisory lock, so any number of processes can
// call it at the same time.

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

var (
	//go:embed migrations/0001_endpoints.sql
	endpoints1 string
	//go:embed migrations/0002_events.sql
	events2 string
)

// migrations are in order. The version of a migration is its position, beginning with 1. The second and later ones must be
// idempotent: in a copy of the tables without their rows, Migrate begins after the first.
var migrations = []string{endpoints1, events2}

// createSchema is the first statement of the first migration.
const createSchema = "create schema if not exists rebase;"

// migrateLock is the advisory lock that the queue's own migrations use: the ASCII bytes of "rebase". Two transactions that
// create the schema at the same time would conflict.
const migrateLock = 0x726562617365

// Migrate creates the tables, or updates them to the newest version. It does not change newer tables. It waits for locks
// until ctx ends.
func (e *Endpoints) Migrate(ctx context.Context) error {
	err := e.migratePatiently(ctx)
	if pgErr, ok := errors.AsType[*pgconn.PgError](err); ok && pgErr.Code == "42501" { // insufficient_privilege
		return fmt.Errorf("the role is not allowed to create or change the tables; call Migrate as the owner of the schema rebase or, if there is no such schema, as a role that may create it: %w", err)
	}
	return err
}

// migratePatiently starts again if it could not get a lock in time. A statement that waits for the lock of a table blocks
// all later statements that use the table. So while a long transaction uses the endpoints, deliveries must still be able to run.
func (e *Endpoints) migratePatiently(ctx context.Context) error {
	for {
		err := pgx.BeginTxFunc(ctx, e.Pool, pgx.TxOptions{IsoLevel: pgx.ReadCommitted, AccessMode: pgx.ReadWrite}, func(tx pgx.Tx) error {
			return migrate(ctx, tx)
		})
		pgErr, ok := errors.AsType[*pgconn.PgError](err)
		if !ok {
			return err
		}
		if pgErr.Code != "55P03" && pgErr.Code != "40P01" { // lock_not_available, deadlock_detected
			return err
		}
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-time.After(50*time.Millisecond + rand.N(200*time.Millisecond)):
		}
	}
}

// settingsSQL limits the wait for each lock, and keeps Citus from copying the schema to its nodes.
const settingsSQL = `
select set_config('lock_timeout', '2s', true), set_config('statement_timeout', '0', true), set_config('citus.enable_ddl_propagation', 'off', true),
  set_config('citus.use_citus_managed_tables', 'off', true), set_config('citus.enable_schema_based_sharding', 'off', true)`

// stateSQL runs first, because a statement fails if it names a table that does not exist.
const (
	stateSQL = `
select to_regnamespace('rebase') is not null,
  to_regclass('rebase.webhook_migrations') is not null,
  to_regclass('rebase.webhook_endpoints') is not null`
	versionSQL = `select coalesce(max(version), 0) from rebase.webhook_migrations`
	recordSQL  = `insert into rebase.webhook_migrations (version) values (1)`
)

func migrate(ctx context.Context, tx pgx.Tx) error {
	if _, err := tx.Exec(ctx, settingsSQL); err != nil {
		return err
	}
	if _, err := tx.Exec(ctx, `select pg_advisory_xact_lock($1)`, int64(migrateLock)); err != nil {
		return err
	}
	var schema, versions, endpoints bool
	if err := tx.QueryRow(ctx, stateSQL).Scan(&schema, &versions, &endpoints); err != nil {
		return err
	}
	switch {
	case endpoints && !versions:
		return missingTable("webhook_migrations", "webhook_endpoints")
	case versions && !endpoints:
		return missingTable("webhook_endpoints", "webhook_migrations")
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
	for ; version < len(migrations); version++ {
		sql := migrations[version]
		if schema {
			// PostgreSQL requires the right to create schemas even if this one exists.
			sql = strings.Replace(sql, createSchema, "", 1)
		}
		// The string contains several statements, which only the simple protocol accepts.
		if _, err := tx.Conn().PgConn().Exec(ctx, sql).ReadAll(); err != nil {
			return err
		}
	}
	return nil
}

func missingTable(missing, other string) error {
	return fmt.Errorf("table rebase.%s is missing although rebase.%s exists: restore it from a backup or, to begin without endpoints, drop rebase.%s",
		missing, other, other)
}
