package harness

// A queue whose owner is no superuser, and the other roles that can migrate it.

import (
	"context"
	"fmt"
	"io/fs"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/schema"
	"github.com/rebasejobs/rebase/migrations"
)

// NewRole creates a role for the test, and returns its name.
func (r *Rig) NewRole(prefix string) string {
	role := prefix + "_" + r.Pool.Config().ConnConfig.Database // roles belong to the whole server
	r.Exec("create role " + role)
	r.T.Cleanup(func() {
		_, err := r.Pool.Exec(context.Background(), "drop owned by "+role+" cascade; drop role "+role)
		require.NoError(r.T, err)
	})
	return role
}

// As returns a rig whose sessions have the role.
func (r *Rig) As(role string) *Rig {
	return r.Another(func(c *pgxpool.Config) { c.ConnConfig.RuntimeParams["role"] = role })
}

// MigratorKinds are the keys of the result of Migrators.
var MigratorKinds = []string{"owner", "member", "superuser"}

// Migrators creates a role that may create schemas, and a member of it. It returns their names, and that of the superuser.
func (r *Rig) Migrators() map[string]string {
	owner, member := r.NewRole("owner"), r.NewRole("member")
	r.Exec("grant create on database " + r.Pool.Config().ConnConfig.Database + " to " + owner + "; grant " + owner + " to " + member)
	return map[string]string{"owner": owner, "member": member, "superuser": Ask[string](r, `select current_user::text`)}
}

// ApplyFiles sends the files of the versions above after and up to last as they are, each in a transaction, as goose does.
func (r *Rig) ApplyFiles(after, last int) {
	r.T.Helper()
	names, err := fs.Glob(migrations.FS, "*.sql")
	require.NoError(r.T, err)
	for _, name := range names[after:last] {
		sql, err := fs.ReadFile(migrations.FS, name)
		require.NoError(r.T, err)
		r.Exec(string(sql))
	}
}

// ScriptUpTo returns a script that creates an older version of a schema from the numbered files, as earlier releases
// printed it.
func ScriptUpTo(t testing.TB, s pg.Schema, version int) string {
	first, err := fs.ReadFile(migrations.FS, "0001_jobs.sql")
	require.NoError(t, err)
	later, _, _ := strings.Cut(schema.Script(s, 1), fmt.Sprintf("\n-- %04d_", version+1))
	return s.SQL(strings.ReplaceAll(string(first), "-- +goose", "--")) + later
}

// Owners returns the roles that own the tables and functions of a schema.
func (r *Rig) Owners(schema string) []string {
	return List[string](r, `
	select relowner::regrole::text from pg_class where relnamespace = $1::text::regnamespace
	union
	select proowner::regrole::text from pg_proc where pronamespace = $1::text::regnamespace
	order by 1`, schema)
}
