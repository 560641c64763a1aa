package compat

// From migration 27 on, a migration changes no owner and no grant of an existing object.

import (
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/schema"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// ofFunctions are further arrangements, which matter to a migration that replaces a function.
var ofFunctions = []arrangement{
	{name: "one owner", sql: `select`},
	{name: "the definers belong to a stranger",
		sql: definersTo(":other") + strings.ReplaceAll(grantsToOwner, ":owner", ":other") + grantsToOwner + `grant create on schema rebase to :other`},
	{name: "PUBLIC may not call the function", sql: `revoke all on function rebase.apply_keys from public`},
}

// The ordinary run upgrades each arrangement in one way, and the long form in all ways.
func TestAnUpgradeFromVersion26ChangesNoOwnerAndNoGrant(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	for i, a := range slices.Concat(arrangements, ofFunctions) {
		ways := slices.Sorted(maps.Keys(upgrades))
		if !harness.Long() {
			ways = ways[i%len(ways):][:1]
		}
		for _, way := range ways {
			t.Run(a.name+"/"+way, func(t *testing.T) {
				t.Parallel()
				arrangedSite(t, today, eighthRelease, a).upgradeFrom26(t, way)
			})
		}
	}
}

// In an administrator's schema, migration 26 could not give the owner a helper that a superuser had created.
func TestAnUpgradeWorksWhereMigration26HasInlinedAHelper(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := arrangedSite(t, today, fifthRelease, arrangement{sql: `alter schema rebase owner to current_user; grant all on schema rebase to :owner`})
	s.ApplyFiles(24, 25)
	s.As(s.owner).ApplyFiles(25, 26)
	require.False(t, harness.Ask[bool](s.Rig, `select has_function_privilege($1::name, 'rebase.restarted_at'::regproc, 'execute')`, s.owner))
	s.upgradeFrom26(t, "Migrate")
}

// upgradeFrom26 lets the workers' role try the upgrade, and then upgrades as the role that the warning names.
func (s *site) upgradeFrom26(t *testing.T, way string) {
	before := harness.List[string](s.Rig, catalogSQL)
	able := harness.Ask[string](s.Rig, `select proowner::regrole::text from pg_proc where oid = 'rebase.apply_keys'::regproc`)
	service := s.As(s.user)
	require.NoError(t, service.Q.Migrate(t.Context()))
	service.Logged(1, "or as the role "+able+" (SQLSTATE 42501)")
	require.NoError(t, service.Q.Check(t.Context()))
	s.requireNoFunctionIsBroken()
	s.replaceWith(t, today)

	upgrades[way](s, able, 26)
	require.Equal(t, schema.NewestVersion(), harness.Ask[int](s.Rig, `select max(version) from rebase.migrations`))
	require.Subset(t, harness.List[string](s.Rig, catalogSQL), before)
	s.requireNoFunctionIsBroken()
	libraries := []string{newestRelease(), today}
	if harness.Long() {
		libraries = append(libraries, eighthRelease)
	}
	for _, library := range libraries {
		s.replaceWith(t, library)
		require.NoError(t, s.tour(s.user, "migrate"), "a service calls Migrate at each start")
	}
}

// replaceWith requires that a program with the library runs only the newest payload of a key.
func (s *site) replaceWith(t *testing.T, library string) {
	s.command = []string{build(t, library, "tour")}
	require.NoError(t, s.tour(s.user, "replace"), library)
	require.Equal(t, []string{"succeeded 2"}, harness.List[string](s.Rig, `delete from rebase.jobs returning concat_ws(' ', status, payload)`), library)
}
