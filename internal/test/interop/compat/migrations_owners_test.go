package compat

// Administrators give the queue's tables to other roles. A queue that works with such owners also works after an upgrade, and the
// objects stay where the administrator has placed them.

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/schema"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// An arrangement is an administrator's change of a queue that the role :owner has created. :other is a further role. Afterwards, the
// service uses the queue as :owner, or as :user with the documented grants.
type arrangement struct {
	name, sql string
	restore   bool // pg_restore --no-owner, as the superuser, precedes the statements
	onlySuper bool // only a superuser can upgrade the queue
	ownerTo   int  // if not 0, the owner can upgrade only to this version, because the next one alters another role's table
	harmed    bool // the migration 26 of the release schema26 breaks the queue
}

// allTablesTo gives each table to the role.
func allTablesTo(role string) string {
	return `do $$ declare t regclass; begin
		for t in select oid from pg_class where relnamespace = 'rebase'::regnamespace and relkind = 'r' loop
			execute format('alter table %s owner to ` + role + `', t);
		end loop; end $$;`
}

// definersTo gives each function with "security definer" to the role.
func definersTo(role string) string {
	return `do $$ declare f regprocedure; begin
		for f in select oid from pg_proc where pronamespace = 'rebase'::regnamespace and prosecdef loop
			execute format('alter function %s owner to ` + role + `', f);
		end loop; end $$;`
}

const grantsToOwner = `grant usage on schema rebase to :owner; grant select, insert, update, delete on all tables in schema rebase to :owner;
	grant usage on all sequences in schema rebase to :owner; grant execute on all functions in schema rebase to :owner;`

// sharedWithGroup follows the manual of Debezium.
const sharedWithGroup = `grant :other to :owner; grant create on schema rebase to :other; alter table rebase.jobs owner to :other;`

var arrangements = []arrangement{
	{name: "jobs belongs to a group", sql: sharedWithGroup, harmed: true},
	{name: "jobs belongs to a group with USAGE", sql: sharedWithGroup + `grant usage on schema rebase to :other`, harmed: true},
	{name: "jobs belongs to a group without CREATE", sql: `grant :other to :owner; alter table rebase.jobs owner to :other`, harmed: true},
	{name: "jobs belongs to a stranger", sql: `alter table rebase.jobs owner to :other;` + grantsToOwner, onlySuper: true},
	{name: "schedules belongs to a member", sql: `grant :owner to :other; alter table rebase.schedules owner to :other;` + grantsToOwner, ownerTo: 32},
	{name: "schedules belongs to the superuser", sql: `alter table rebase.schedules owner to current_user;` + grantsToOwner, onlySuper: true},
	{name: "all tables belong to a group", sql: `grant :other to :owner; grant create on schema rebase to :other;` + allTablesTo(":other"), harmed: true},
	{name: "all tables belong to a stranger", sql: allTablesTo(":other") + grantsToOwner, onlySuper: true},
	{name: "all tables belong to the superuser", sql: allTablesTo(":superuser") + grantsToOwner, onlySuper: true},
	{name: "REASSIGN OWNED", sql: `reassign owned by :owner to :other; grant :other to :owner`},
	{name: "a restore without owners", restore: true, sql: grantsToOwner, onlySuper: true},
	{name: "a restore without owners, and the tables belong to a group", restore: true, onlySuper: true, harmed: true,
		sql: allTablesTo(":other") + `grant :other to :owner; grant usage on schema rebase to :owner; grant execute on all functions in schema rebase to :owner`},
}

// arrangedSite returns a queue of the release with the arrangement.
func arrangedSite(t *testing.T, library, release string, a arrangement) *site {
	s := newSite(t, library)
	s.As(s.owner).ApplyFiles(0, versionOf(t, release))
	s.grantToTheRole(release)
	if a.restore {
		s.restore("--no-owner")
	}
	s.Exec(strings.NewReplacer(":owner", s.owner, ":user", s.user, ":other", s.NewRole("other"), ":superuser", s.migrators["superuser"]).Replace(a.sql))
	return s
}

// ownersSQL returns each table and function with its owner.
const ownersSQL = `
select relname || ' ' || relowner::regrole from pg_class where relnamespace = 'rebase'::regnamespace and relkind = 'r'
union all
select proname || ' ' || proowner::regrole from pg_proc where pronamespace = 'rebase'::regnamespace`

// The subject is migration 26, which cannot change. TestAnUpgradeFromVersion26ChangesNoOwnerAndNoGrant covers the later ones.
func TestAQueueThatWorksKeepsWorkingWhoeverOwnsItsTables(t *testing.T) {
	pgtest.InLong(t)
	t.Parallel()
	for _, a := range arrangements {
		for _, release := range []string{schema23, schema25} {
			var cases [][2]string
			for _, way := range slices.Sorted(maps.Keys(upgrades)) {
				cases = append(cases, [2]string{"superuser", way})
				if !a.onlySuper {
					cases = append(cases, [2]string{"owner", way})
				}
			}
			for _, c := range cases {
				kind, way := c[0], c[1]
				t.Run(fmt.Sprintf("%s/%s by the %s with %s", a.name, release, kind, way), func(t *testing.T) {
					t.Parallel()
					s := arrangedSite(t, release, release, a)
					s.useEveryFeature()
					placed := harness.List[string](s.Rig, ownersSQL)
					rights := harness.List[string](s.Rig, rightsSQL, s.owner)

					s.command = []string{build(t, today, "tour")}
					role, version := s.migrators[kind], versionOf(t, release)
					if kind == "owner" && a.ownerTo != 0 {
						for ; version < a.ownerTo; version++ {
							singleUpgrades[way](s.As(role), version+1)
						}
						role = s.migrators["superuser"]
					}
					upgrades[way](s, role, version)
					s.requireKept(placed, rights)
					s.requireNoFunctionIsBroken()
					for _, library := range []string{previous, today} {
						s.command = []string{build(t, library, "tour")}
						s.useEveryFeature()
					}
					s.reclaim()
				})
			}
		}
	}
}

// The files give the superuser some functions for a moment, which must not make its table look like the result of an upgrade.
func TestAnUpgradeLeavesATableWithTheRoleThatAppliesTheFiles(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	admin := harness.NewRigOn(t, pgtest.Empty(t))
	roles := admin.Migrators()
	admin.As(roles["owner"]).ApplyFiles(0, versionOf(t, schema23))
	admin.Exec(`alter table rebase.schedules owner to ` + roles["superuser"])
	admin.As(roles["superuser"]).ApplyFiles(versionOf(t, schema23), schema.NewestVersion())
	ofSuperuser := slices.DeleteFunc(harness.List[string](admin, ownersSQL), func(line string) bool { return strings.HasSuffix(line, " "+roles["owner"]) })
	require.Equal(t, []string{"schedules " + roles["superuser"]}, ofSuperuser)
}

// Each file commits separately, so a superuser can finish an upgrade that the owner has begun.
func TestTheOwnerCanUseEveryTableAfterAnUpgradeThatASuperuserHasFinished(t *testing.T) {
	pgtest.InLong(t)
	t.Parallel()
	for _, version := range []int{5, 8, 11, 17, 19, 22} {
		t.Run(fmt.Sprint("after migration ", version), func(t *testing.T) {
			t.Parallel()
			admin := harness.NewRigOn(t, pgtest.Empty(t))
			roles := admin.Migrators()
			admin.As(roles["owner"]).ApplyFiles(0, version)
			admin.As(roles["superuser"]).ApplyFiles(version, schema.NewestVersion())
			require.Empty(t, harness.List[string](admin, `select relname::text from pg_class
				where relnamespace = 'rebase'::regnamespace and relkind = 'r' and not has_table_privilege($1::name, oid, 'insert')`, roles["owner"]))
		})
	}
}

// An audit can demand that no function runs as a superuser. The functions without "security definer" then stay behind.
func TestAnUpgradeFollowsTheFunctionsThatRunAsTheirOwner(t *testing.T) {
	pgtest.InLong(t)
	t.Parallel()
	for name, tables := range map[string]string{
		"the role has the tables":  allTablesTo(":owner") + `alter schema rebase owner to :owner;`,
		"its group has the tables": allTablesTo(":other") + `grant :other to :owner; grant usage, create on schema rebase to :other;`,
	} {
		audited := arrangement{restore: true, sql: grantsToOwner + tables + definersTo(":owner")}
		for way, upgrade := range upgrades {
			t.Run(name+"/"+way, func(t *testing.T) {
				t.Parallel()
				s := arrangedSite(t, today, schema23, audited)
				upgrade(s, s.migrators["superuser"], versionOf(t, schema23))
				s.requireNoFunctionIsBroken()
				s.useEveryFeature()
			})
		}
	}
}

// hasObject reports whether one of the lines begins with the same name as the given line. A migration may drop objects.
func hasObject(lines []string, line string) bool {
	name := strings.Fields(line)[0]
	return slices.ContainsFunc(lines, func(other string) bool { return strings.HasPrefix(other, name+" ") })
}

// requireKept requires that the objects which still exist have their owners, and that the service has its rights on them.
func (s *site) requireKept(owners, rights []string) {
	now := harness.List[string](s.Rig, ownersSQL)
	owners = slices.DeleteFunc(owners, func(line string) bool { return !hasObject(now, line) })
	require.Subset(s.T, now, owners)
	rights = slices.DeleteFunc(rights, func(line string) bool {
		name, isFunction := strings.CutPrefix(line, "execute on ")
		return isFunction && !hasObject(now, name)
	})
	require.Subset(s.T, harness.List[string](s.Rig, rightsSQL, s.owner), rights)
}

// breaking returns the problems for which "rebase check" fails.
func (s *site) breaking() []schema.Problem {
	problems, err := schema.Problems(s.T.Context(), pg.Pool{Pool: s.As(s.owner).Pool})
	require.NoError(s.T, err)
	return slices.DeleteFunc(problems, func(p schema.Problem) bool { return !p.StopsJobs })
}

func (s *site) requireNoFunctionIsBroken() { require.Empty(s.T, s.breaking()) }

// reclaim takes back the job of a dead worker. The program tour cannot do that, because it uses only older calls.
func (s *site) reclaim() {
	service := s.As(s.owner)
	id := service.Enqueue("t", nil)
	service.Crash("t", nil, harness.Always)
	n, err := service.Q.Reclaim(s.T.Context(), service.Job(id).LockedBy)
	require.NoError(s.T, err)
	require.Equal(s.T, 1, n)
}

func TestCheckPrintsTheRepairOfAQueueThatMigration26HasHarmed(t *testing.T) {
	pgtest.InLong(t)
	t.Parallel()
	for _, a := range arrangements {
		if !a.harmed {
			continue
		}
		t.Run(a.name, func(t *testing.T) {
			t.Parallel()
			s := arrangedSite(t, schema26, schema25, a)
			require.NoError(t, s.tour(s.migrators["superuser"], "migrate"))
			s.command = []string{build(t, today, "tour")}
			require.NoError(t, s.tour(s.migrators["superuser"], "migrate"))
			problems := s.breaking()
			require.NotEmpty(t, problems)
			for _, p := range problems {
				s.Exec(p.Repair)
			}
			s.requireNoFunctionIsBroken()
			s.useEveryFeature()
			s.reclaim()
		})
	}
}

// catalogSQL returns the owner and the privileges of each object. It omits the database's name, with which the roles' names end.
const catalogSQL = `
select replace(format('%s %s %s', name, owner::regrole, array(select unnest(acl)::text order by 1)), current_database(), '')
from (
  select relname, relowner, relacl from pg_class where relnamespace = 'rebase'::regnamespace
  union all
  select proname, proowner, proacl from pg_proc where pronamespace = 'rebase'::regnamespace
  union all
  select nspname, nspowner, nspacl from pg_namespace where nspname = 'rebase'
) o (name, owner, acl)
order by 1`
