// The template: a database with rebase's schema, made by Migrate itself, that
// every test's database is a copy of. On a private server there is one for all
// processes that use it in turn, named after the migrations' content. It is ready once
// it accepts no connections. One statement sets this mark at the end, so a
// half-made template is never used.
//
// On the user's server, nothing may remain. There each process makes its own
// template and drops it in Main. Without Main it would not be dropped, so there
// is none, and each database is migrated by itself.

package pgtest

import (
	"context"
	"crypto/sha256"
	"fmt"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/schema"
)

// template returns the template's name, or "" if there is none. The first call
// of a process makes it, if no other process has.
func (s *server) template() (string, error) {
	s.templateOnce.Do(func() {
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		defer cancel()
		switch {
		case !s.foreign:
			s.templateName, s.templateErr = s.sharedTemplate(ctx)
		case s.mainRuns:
			s.templateName = newName()
			s.templateErr = s.makeTemplate(ctx, s.templateName)
		}
	})
	return s.templateName, s.templateErr
}

// sharedTemplate returns the private server's template, which the first
// process that uses the server makes.
func (s *server) sharedTemplate(ctx context.Context) (string, error) {
	name := "rebase_template_" + schemaHash()
	return name, s.admin(ctx, func(conn *pgx.Conn) error {
		var ready bool
		err := conn.QueryRow(ctx, "select exists (select from pg_database where datname = $1 and not datallowconn)", name).Scan(&ready)
		if err != nil || ready {
			return err
		}
		// One that isn't ready is what a killed process left.
		if err := s.drop(ctx, name); err != nil {
			return err
		}
		return s.makeTemplate(ctx, name)
	})
}

// makeTemplate makes a database with the schema that accepts no connections.
func (s *server) makeTemplate(ctx context.Context, name string) error {
	return s.admin(ctx, func(conn *pgx.Conn) error {
		if _, err := conn.Exec(ctx, "create database "+name+" template template0", pgx.QueryExecModeSimpleProtocol); err != nil {
			return err
		}
		if err := migrate(ctx, databaseURL(s.url, name)); err != nil {
			return fmt.Errorf("pgtest: migrate the template: %w", err)
		}
		return persist(ctx, conn, "alter database "+name+" with allow_connections false")
	})
}

// migrate applies rebase's schema to a database.
func migrate(ctx context.Context, url string) error {
	pool, err := pgxpool.New(ctx, url)
	if err != nil {
		return err
	}
	defer pool.Close()
	return rebase.New(pool, nil).Migrate(ctx)
}

// schemaHash changes with every change of the schema that a new database gets.
var schemaHash = sync.OnceValue(func() string {
	sum := sha256.Sum256([]byte(schema.Script(pg.Schema{}, 0)))
	return fmt.Sprintf("%x", sum[:8])
})
