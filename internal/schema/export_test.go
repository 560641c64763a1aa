package schema

import (
	"context"

	"github.com/rebasejobs/rebase/internal/pg"
)

// LockSQL returns the statements that take the declared locks of a migration.
func LockSQL(version int) string {
	return stopVacuumSQL(migrationLocks[version]) + lockSQL(migrationLocks[version], longestTry)
}

// ProbeServer checks the server, as Migrate and Check do first.
func ProbeServer(ctx context.Context, db pg.Querier) error { return probeServer(ctx, db) }
