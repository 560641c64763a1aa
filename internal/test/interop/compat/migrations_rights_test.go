package compat

// The migrations give the roles of each release the rights that today's manual documents. The comparison reads the
// catalog, so it also covers new objects.

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// rightsSQL returns all that the role $1 may do in the schema, including what it gets from public.
const rightsSQL = `
with relation as (
  select * from pg_class where relnamespace = 'rebase'::regnamespace
)
select format('%s on %s.%s', p, c.relname, a.attname)
from relation c
join pg_attribute a on a.attrelid = c.oid and a.attnum > 0 and not a.attisdropped
cross join unnest('{select,insert,update,references}'::text[]) p
where case when c.relkind in ('r', 'v') then has_column_privilege($1::name, c.oid, a.attnum, p) end
union all
select format('%s on %s', p, c.relname) from relation c, unnest('{select,insert,update,delete,truncate,trigger}'::text[]) p
where case when c.relkind in ('r', 'v') then has_table_privilege($1::name, c.oid, p) end
union all
select format('%s on %s', p, c.relname) from relation c, unnest('{usage,select,update}'::text[]) p
where case when c.relkind = 'S' then has_sequence_privilege($1::name, c.oid, p) end
union all
select 'execute on ' || proname from pg_proc where pronamespace = 'rebase'::regnamespace and has_function_privilege($1::name, oid, 'execute')
union all
select p || ' on the schema' from unnest('{usage,create}'::text[]) p where has_schema_privilege($1::name, 'rebase', p)
order by 1`

// roles are the documented roles, each with the blocks of grants that it gets. In the releases, the block of a worker
// includes that of its service.
var roles = [][]string{{"worker", "service"}, {"producer"}, {"enqueuer"}, {"operator"}, {"scheduler", "operator"}, {"reader"}}

// repeatsGrants reports whether docs/upgrading.md tells the administrator to repeat the role's grants.
func repeatsGrants(release string, kinds []string) bool {
	isOlderThan := func(other string) bool { return slices.Index(releases, release) < slices.Index(releases, other) }
	if slices.Contains(kinds, "operator") {
		return isOlderThan(schema32)
	}
	return kinds[0] == "reader" && isOlderThan(schema23)
}

// grantsOf returns the file with the grants that a library documents. A release has its own file only if it has changed
// them.
func grantsOf(library string) string {
	if library == today {
		return harness.Root("docs/operations/database.md")
	}
	file := "testdata/grants/" + library + ".sql"
	if _, err := os.Stat(file); err == nil || library == releases[0] {
		return file
	}
	return grantsOf(releases[slices.Index(releases, library)-1])
}

// grantFrom runs those grants of the file that are for one of the kinds.
func grantFrom(r *harness.Rig, file, role string, kinds []string) {
	text, err := os.ReadFile(file)
	require.NoError(r.T, err)
	grants := regexp.MustCompile(`(?m)^(GRANT [^;]*\sTO )(?:`+strings.Join(kinds, "|")+`);`).FindAllStringSubmatch(string(text), -1)
	require.NotEmpty(r.T, grants)
	for _, grant := range grants {
		r.Exec(grant[1] + role)
	}
}

// oldRoles creates the roles that a release documents. After the upgrade, the returned function requires that they have the rights of
// new ones. That function returns a database with the new roles, and the names of an old and a new worker.
func oldRoles(r *harness.Rig, release string) (requireRights func() (fresh *harness.Rig, oldWorker, newWorker string)) {
	old := map[string]string{}
	for _, kinds := range roles {
		old[kinds[0]] = r.NewRole(kinds[0])
		grantFrom(r, grantsOf(release), old[kinds[0]], kinds)
	}
	return func() (*harness.Rig, string, string) {
		fresh := harness.NewRig(r.T)
		documented := map[string]string{}
		for _, kinds := range roles {
			kind := kinds[0]
			if repeatsGrants(release, kinds) {
				grantFrom(r, grantsOf(today), old[kind], kinds)
			}
			documented[kind] = harness.Role(r.T, fresh.Pool, kinds...)
			require.Equal(r.T, harness.List[string](fresh, rightsSQL, documented[kind]), harness.List[string](r, rightsSQL, old[kind]), kind)
		}
		return fresh, old["worker"], documented["worker"]
	}
}

func TestARoleOfEachReleaseHasTheRightsOfANewOneAfterTheUpgrade(t *testing.T) {
	t.Parallel()
	pgtest.InCheck(t)
	eachSince(t, schema3, func(t *testing.T, release string) {
		r := databaseOf(t, release)
		requireRights := oldRoles(r, release)
		require.NoError(t, r.Q.Migrate(t.Context()))
		fresh, oldWorker, newWorker := requireRights()

		// A restore without privileges drops these grants.
		r.Exec(`revoke all on all tables in schema rebase from public`)
		fresh.Exec(`revoke all on all tables in schema rebase from public`)
		require.Equal(t, harness.List[string](fresh, rightsSQL, newWorker), harness.List[string](r, rightsSQL, oldWorker))
	})
}
