package compat

// From migration 27 on, a migration changes no owner and no grant of an existing object.

import (
	"cmp"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/schema"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// ofFunctions are further arrangements, which matter to a migration that replaces a function.
var ofFunctions = []arrangement{
	{name: "one owner", sql: `select`},
	{name: "the definers belong to a stranger",
		sql: definersTo(":other") + strings.ReplaceAll(grantsToOwner, ":owner", ":other") + grantsToOwner + `grant create on schema rebase to :other`},
	{name: "PUBLIC may not call the function", sql: `revoke all on function rebase.apply_keys from public; grant execute on function rebase.apply_keys to :user`},
}

func TestAnUpgradeFromVersion26ChangesNoOwnerAndNoGrant(t *testing.T) {
	pgtest.InLong(t)
	t.Parallel()
	for _, a := range slices.Concat(arrangements, ofFunctions) {
		for _, way := range slices.Sorted(maps.Keys(singleUpgrades)) {
			t.Run(a.name+"/"+way, func(t *testing.T) {
				t.Parallel()
				arrangedSite(t, today, schema26, a).upgradeFrom26(t, way)
			})
		}
	}
}

// In an administrator's schema, migration 26 could not give the owner a helper that a superuser had created.
func TestAnUpgradeWorksWhereMigration26HasInlinedAHelper(t *testing.T) {
	pgtest.InLong(t)
	t.Parallel()
	s := arrangedSite(t, today, schema24, arrangement{sql: `alter schema rebase owner to current_user; grant all on schema rebase to :owner`})
	s.ApplyFiles(24, 25)
	s.As(s.owner).ApplyFiles(25, 26)
	require.False(t, harness.Ask[bool](s.Rig, `select has_function_privilege($1::name, 'rebase.restarted_at'::regproc, 'execute')`, s.owner))
	s.upgradeFrom26(t, "Migrate")
}

// upgradeFrom26 upgrades as the roles that the errors of Migrate name.
func (s *site) upgradeFrom26(t *testing.T, way string) {
	before := harness.List[string](s.Rig, catalogSQL)
	definer := harness.Ask[string](s.Rig, `select proowner::regrole::text from pg_proc where oid = 'rebase.apply_keys'::regproc`)
	require.Equal(t, definer, s.namedRole(t))
	for version := 27; version <= schema.NewestVersion(); version++ {
		able := s.namedRole(t)
		singleUpgrades[way](s.As(able), version)
		require.Equal(t, version, harness.Ask[int](s.Rig, `select max(version) from rebase.migrations`))
	}
	after := harness.List[string](s.Rig, catalogSQL)
	require.Subset(t, after, slices.DeleteFunc(before, func(line string) bool { return !hasObject(after, line) }))
	s.requireNoFunctionIsBroken()
	s.cancelAFamily(t)
	for _, library := range []string{previous, today} {
		s.replaceWith(t, library)
		require.NoError(t, s.tour(s.user, "migrate"), "a service calls Migrate at each start")
	}
}

// singleUpgrades are the ways to apply one migration, because the next one can need another role.
var singleUpgrades = map[string]func(r *harness.Rig, version int){
	"Migrate":   (*harness.Rig).MigrateTo,
	"the files": func(r *harness.Rig, version int) { r.ApplyFiles(version-1, version) },
	"the script": func(r *harness.Rig, version int) {
		script, _, _ := strings.Cut(schema.Script(pg.Schema{}, version-1), fmt.Sprintf("-- %04d_", version+1))
		r.Exec(script)
	},
}

var advice = regexp.MustCompile(`; migrate as a superuser, or as (?:the role (\w+) \(SQLSTATE 42501\)|a member of \w+ (?:and|with) )`)

// namedRole lets the workers' role try the upgrade, and returns the role that the error names. That is the superuser if the
// objects of the next migration have unrelated owners.
func (s *site) namedRole(t *testing.T) string {
	err := s.As(s.user).Q.Migrate(t.Context())
	require.Error(t, err)
	line := err.Error()
	require.Regexp(t, advice, line)
	return cmp.Or(advice.FindStringSubmatch(line)[1], s.migrators["superuser"])
}

// cancelAFamily calls each function of migration 28, as the workers' role or through a pass.
func (s *site) cancelAFamily(t *testing.T) {
	service := s.As(s.user)
	w := service.Worker(nil)
	sale.Handle(w, handleSale, nil)
	render.Handle(w, handleRender, nil)
	running := service.Start(w)
	id := s.enqueueEach("sale", "withdrawn")["withdrawn"]
	s.Until(func() bool { return s.Count(`task = 'shipment'`) == 1 }, "the sale has started its shipment")
	s.untilAll(waits, "sale")
	require.NoError(t, s.Q.Cancel(t.Context(), id, ""))
	s.Ends(s.jobWith("shipment", "withdrawn"), rebase.StatusCancelled)
	require.NoError(t, running.Stop())
	s.Exec(`delete from rebase.jobs`)
}

// replaceWith requires that a program with the library runs only the newest payload of a key.
func (s *site) replaceWith(t *testing.T, library string) {
	s.command = []string{build(t, library, "tour")}
	require.NoError(t, s.tour(s.user, "replace"), library)
	require.Equal(t, []string{"succeeded 2"}, harness.List[string](s.Rig, `delete from rebase.jobs returning concat_ws(' ', status, payload)`), library)
}
