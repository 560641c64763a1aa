package schema

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/migrations"
)

// Each migration is a transaction under an advisory lock, so several processes can migrate at the same time.
// migrate_wait.go describes how it waits for the locks of tables.

// MinVersion is the oldest schema that this binary can work with.
const MinVersion = 3

// A migration is a file of package migrations.
type migration struct {
	version int
	name    string
	sql     string
}

// loadMigrations reads the embedded files in the order of their numbers.
func loadMigrations() ([]migration, error) {
	names, err := fs.Glob(migrations.FS, "*.sql")
	if err != nil {
		return nil, err
	}
	slices.Sort(names)
	var all []migration
	for _, name := range names {
		number, _, _ := strings.Cut(name, "_")
		version, err := strconv.Atoi(number)
		if err != nil {
			return nil, fmt.Errorf("migration %s: %w", name, err)
		}
		sql, err := fs.ReadFile(migrations.FS, name)
		if err != nil {
			return nil, err
		}
		all = append(all, migration{version, name, string(sql)})
	}
	return all, nil
}

// Migrate applies the migrations that the database does not have yet. It waits for locks until ctx ends.
func Migrate(ctx context.Context, pool *pgxpool.Pool, log *slog.Logger) error {
	all, err := loadMigrations()
	if err != nil {
		return fmt.Errorf("rebase: migrate: %w", err)
	}
	if err := pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error { return probeServer(ctx, tx) }); err != nil {
		return fmt.Errorf("rebase: migrate: %w", err)
	}
	for _, m := range all {
		if err := applyPatiently(ctx, pool, log, m); err != nil {
			return fmt.Errorf("rebase: migrate: %w", err)
		}
	}
	return nil
}

func applyPatiently(ctx context.Context, pool *pgxpool.Pool, log *slog.Logger, m migration) error {
	return Change(ctx, pool, log, func(tx pgx.Tx, w *Waiter) error { return apply(ctx, tx, w, m) })
}

func apply(ctx context.Context, tx pgx.Tx, w *Waiter, m migration) error {
	version, _, err := schemaVersion(ctx, tx)
	if isForbidden(err) {
		return fmt.Errorf("the role can't read rebase.migrations; let the schema's owner migrate: %w", err)
	}
	if err != nil || version >= m.version {
		return err
	}
	existing, err := existingVersion(ctx, tx)
	if err != nil {
		return err
	}
	if existing == 0 {
		if err := dropLeftovers(ctx, tx); err != nil {
			return fmt.Errorf("drop the functions that Citus has copied to this node: %w", err)
		}
	}
	locks := migrationLocks[m.version]
	if existing >= m.version { // only the file's last statement, which records it, is missing
		m.sql = m.sql[strings.LastIndex(m.sql, "insert into rebase.migrations"):]
		locks = nil
	}
	err = w.Lock(ctx, tx, locks...)
	if err == nil { // Many statements in one string: only the simple protocol takes that.
		_, err = tx.Conn().PgConn().Exec(ctx, m.sql).ReadAll()
	}
	switch {
	case isForbidden(err):
		return fmt.Errorf("version %d: the role may not change the schema; migrate as its owner, or as a role that may create a schema: %w", m.version, err)
	case err != nil:
		return fmt.Errorf("version %d: %w", m.version, err)
	}
	return nil
}

// isForbidden recognises insufficient_privilege.
func isForbidden(err error) bool {
	pgErr, ok := errors.AsType[*pgconn.PgError](err)
	return ok && pgErr.Code == "42501"
}

// probeServer returns a *Error if the server is too old, or only similar to PostgreSQL.
func probeServer(ctx context.Context, db pg.Querier) error {
	var number int
	var text string
	err := db.QueryRow(ctx, `select pg_catalog.current_setting('server_version_num')::pg_catalog.int4, pg_catalog.version()`).Scan(&number, &text)
	if err != nil {
		return err
	}
	if number < 150000 || !strings.HasPrefix(text, "PostgreSQL ") {
		return newError(0, "the server is not PostgreSQL 15 or later, but "+text)
	}
	// YugabyteDB reports that it is PostgreSQL. Claims find their rows by ctid, which it does not have.
	err = db.QueryRow(ctx, `select pg_catalog.count(c.ctid) from (select ctid from pg_catalog.pg_class limit 1) c`).Scan(&number)
	if pgErr, ok := errors.AsType[*pgconn.PgError](err); ok && pgErr.Code == "0A000" { // feature_not_supported
		return newError(0, "the server has no column ctid, which workers need to claim jobs; use PostgreSQL instead of "+text)
	}
	return err
}

// schemaVersion returns 0 if there is no schema.
func schemaVersion(ctx context.Context, db pg.Querier) (version, minReader int, err error) {
	var there bool
	if err := db.QueryRow(ctx, `select pg_catalog.to_regclass('rebase.migrations') is not null`).Scan(&there); err != nil || !there {
		return 0, 0, err
	}
	err = db.QueryRow(ctx, `select coalesce(pg_catalog.max(version), 0), coalesce(pg_catalog.max(min_reader), 0) from rebase.migrations`).Scan(&version, &minReader)
	return version, minReader, err
}

// existingVersion derives the version from an object that each migration creates. A schema can exist without its rows in
// rebase.migrations: after pg_dump --schema-only, or after a test suite has truncated all tables. Migration 4 creates
// nothing, and applying it again changes nothing. A node of Citus can have the functions without the tables.
func existingVersion(ctx context.Context, db pg.Querier) (version int, err error) {
	var features strings.Builder // the list below has only the migrations without a feature
	for _, f := range declared {
		lookup := "to_regclass"
		if f.calls != "" || f.function != "" {
			lookup = "to_regproc"
		}
		if f.object == "" { // an index can be built before its migration
			fmt.Fprintf(&features, ", (%d, pg_catalog.%s('rebase.%s') is not null)", f.since, lookup, f.newest())
		}
	}
	err = db.QueryRow(ctx, `
select coalesce(pg_catalog.max(v.version), 0)
from (values
  (1, pg_catalog.to_regclass('rebase.jobs') is not null),
  (2, pg_catalog.to_regproc('rebase.enqueue_many') is not null),
  (3, pg_catalog.to_regclass('rebase.schedules') is not null),
  (5, pg_catalog.to_regproc('rebase.fold_counters') is not null),
  (10, pg_catalog.to_regproc('rebase.drop_replacements') is not null),
  (13, pg_catalog.to_regproc('rebase.apply_replacements') is not null),
  (14, pg_catalog.to_regclass('rebase.limits_counted') is not null),
  (15, pg_catalog.to_regproc('rebase.check_span') is not null),
  (17, pg_catalog.to_regclass('rebase.steps') is not null),
  (19, pg_catalog.to_regproc('rebase.enqueue_parked') is not null),
  (21, pg_catalog.to_regproc('rebase.apply_keys') is not null),
  (25, pg_catalog.to_regproc('rebase.restarted_at') is not null)`+features.String()+`
) v (version, there)
where v.there and pg_catalog.to_regclass('rebase.jobs') is not null`).Scan(&version)
	return version, err
}

// NewestVersion returns the newest version that this binary knows.
func NewestVersion() int {
	all, err := loadMigrations()
	if err != nil || len(all) == 0 {
		return 0
	}
	return all[len(all)-1].version
}
