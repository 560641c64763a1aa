package schema_test

// From version 27 on, each migration begins with a check that names a role that can apply it.

import (
	"fmt"
	"io/fs"
	"regexp"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/schema"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/migrations"
)

// dumpSQL takes the locks of pg_dump.
const dumpSQL = `do $$ begin
	execute (select 'lock table ' || string_agg(oid::regclass::text, ', ') || ' in access share mode'
		from pg_class where relnamespace = 'rebase'::regnamespace and relkind = 'r');
end $$`

// A worker's role may lock the tables that it may not alter, and a reader's role may not even lock them.
func TestARefusedRoleLearnsWhichRoleMayMigrateAndWaitsForNoLock(t *testing.T) {
	t.Parallel()
	pgtest.InCheck(t)
	admin, roles := ownedAt(t, 26)
	advice := "migrate as a superuser, or as the role " + roles["owner"]
	for version := 27; version <= schema.NewestVersion(); version++ {
		for kind, privileges := range map[string]string{"worker": "select, insert, update, delete", "reader": "select"} {
			role := admin.NewRole(fmt.Sprint(kind, version))
			admin.Exec(`grant usage on schema rebase to ` + role + `; grant ` + privileges + ` on all tables in schema rebase to ` + role)
			service := admin.As(role)
			dump, _ := openWith(admin, dumpSQL)
			require.ErrorContains(t, harness.Await(t, startMigrate(t.Context(), service)), advice)
			_, err := service.Pool.Exec(t.Context(), schema.Script(pg.Schema{}, version-1))
			require.ErrorContains(t, err, advice)
			require.NoError(t, dump.Rollback(t.Context()))
		}
		admin.As(roles["owner"]).MigrateTo(version)
	}
}

func TestMigrateAsksForASuperuserIfNoRoleOwnsAllThatAMigrationChanges(t *testing.T) {
	t.Parallel()
	pgtest.InCheck(t)
	admin, roles := ownedAt(t, 26)
	stranger := admin.NewRole("stranger")
	admin.Exec(`alter table rebase.steps owner to ` + stranger + `; grant all on rebase.steps to ` + roles["owner"])
	owner := admin.As(roles["owner"])
	require.ErrorContains(t, owner.Q.Migrate(t.Context()), "migrate as a superuser, or as a member of")
	require.Equal(t, 27, harness.Ask[int](admin, `select max(version) from rebase.migrations`), "no later migration passes it")

	require.NoError(t, admin.Q.Migrate(t.Context()))
	requireNewest(admin)
	require.Empty(t, repairs(owner))
}

// changedObject matches the statements that only the owner of an existing table or function may run.
var changedObject = regexp.MustCompile(`(?m)^(?:alter|create or replace) ((?:table|function) rebase\.\w+)`)

func TestMigration32AsksForTheOwnerOfEachObjectThatItChanges(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	admin, roles := ownedAt(t, 31)
	stranger := admin.NewRole("stranger")
	migration, err := fs.ReadFile(migrations.FS, "0032_safe_defaults.sql")
	require.NoError(t, err)
	objects := changedObject.FindAllStringSubmatch(string(migration), -1)
	require.NotEmpty(t, objects)
	for _, object := range objects {
		tx := admin.Begin(pgx.TxOptions{})
		_, err := tx.Exec(t.Context(), `alter `+object[1]+` owner to `+stranger+`; set local role `+roles["owner"])
		if pg.SQLState(err) != "42883" { // otherwise the function is new
			require.NoError(t, err)
			_, err = tx.Exec(t.Context(), string(migration))
			require.ErrorContains(t, err, "migrate as a superuser, or as a member of", object[1])
		}
		require.NoError(t, tx.Rollback(t.Context()))
	}
}

// The migrations cannot read the owners of functions, so the new ones stay with the member.
func TestAnUpgradeByAMemberBreaksNoFunctionIfTheFunctionsCannotBeRead(t *testing.T) {
	t.Parallel()
	pgtest.InCheck(t)
	admin, roles := ownedAt(t, 26)
	admin.Exec(`revoke all on pg_proc from public`)
	require.NoError(t, admin.As(roles["member"]).Q.Migrate(t.Context()))
	requireNewest(admin)
	admin.Exec(`grant select on pg_proc to public`)
	require.Empty(t, repairs(admin.As(roles["owner"])))
}
