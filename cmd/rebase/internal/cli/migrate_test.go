package cli_test

import (
	"fmt"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func TestMigrateNamesTheSessionThatItHasWaitedFor(t *testing.T) {
	pgtest.InCheck(t)
	pgtest.Alone(t)
	r := harness.NewRigOn(t, pgtest.Empty(t))
	r.MigrateTo(8)
	report := r.Begin(pgx.TxOptions{})
	_, err := report.Exec(t.Context(), `select from rebase.jobs`)
	require.NoError(t, err)
	message := newDeskOn(t, r.Pool).settled(1, "migrate", "--timeout", "5s").err
	require.Contains(t, message, fmt.Sprintf("the migration has waited for session %d ", report.Conn().PgConn().PID()))
}

// The person on call may have installed a newer command line than the service uses, and must not migrate by mistake.
func TestOnAnOlderSchemaEveryCommandNamesBothRepairs(t *testing.T) {
	t.Parallel()
	const install = ", or install the version that your service uses"
	d := newDeskOn(t, pgtest.Empty(t))
	require.NotContains(t, d.fails(6, "check"), install, "no service uses a missing schema")
	r := harness.NewRigOn(t, d.pool)
	r.MigrateTo(30)
	for _, args := range everything[1:] {
		message := d.fails(6, args...)
		require.Contains(t, message, fmt.Sprintf("has version 30, and this program needs version %d: run `rebase migrate", newest), args)
		require.Contains(t, message, install, args)
	}

	role, address := d.role()
	d.exec(`grant all on schema rebase to ` + role + `; grant all on all tables in schema rebase to ` + role)
	require.Regexp(t, `migrate as a superuser.*`+install, d.fails(6, "migrate", "--database-url", address))

	d.ok("migrate")
	d.exec(`revoke all on rebase.limits from ` + role)
	require.NotContains(t, d.fails(6, "check", "--database-url", address), install, "another version needs the same grant")
}
