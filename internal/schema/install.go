package schema

// A database without a queue gets the files of the directory schema in one step, instead of each migration. It also gets
// the row of each migration, so that it equals a migrated database for later migrations and for older binaries.

import (
	"context"
	"log/slog"
	"strings"

	"github.com/rebasejobs/rebase/internal/pg"
	source "github.com/rebasejobs/rebase/schema"
)

// installSQL returns the statements that create the newest schema, and record its versions.
func installSQL() string {
	var b strings.Builder
	b.WriteString(source.SQL())
	b.WriteString("-- The migrations that this schema contains.\n")
	for _, m := range allMigrations() {
		b.WriteString(m.recordSQL())
	}
	return b.String()
}

// install creates the newest schema if the database has no queue, and reports whether it has done so.
func install(ctx context.Context, pool pg.Pool, log *slog.Logger) (installed bool, err error) {
	err = raiseTo(ctx, pool, log, NewestVersion(), func(tx pg.Tx, _ *Waiter, v Versions) error {
		installed = v.Existing == 0
		if !installed {
			return nil
		}
		if err := CheckHiding(ctx, tx, queueTables()); err != nil {
			return err
		}
		if err := dropLeftovers(ctx, tx); err != nil {
			return err
		}
		return tx.Script(ctx, installSQL())
	})
	return installed, err
}
