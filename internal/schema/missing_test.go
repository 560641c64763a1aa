package schema_test

import (
	"io/fs"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/schema"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/migrations"
)

func TestTheRepairsRestoreAllTriggersAndUniqueIndexesOfEachVersion(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	const parts = `
		from (
		  select tgrelid, pg_get_triggerdef(oid), format('drop trigger %I on %s', tgname, tgrelid::regclass) from pg_trigger
		  union all
		  select indrelid, pg_get_indexdef(indexrelid), case
		    when indisprimary then format('alter table %s drop constraint %I', indrelid::regclass, relname)
		    else format('drop index %s', indexrelid::regclass) end
		  from pg_index join pg_class on oid = indexrelid where indisunique
		) p (owner, definition, removal)
		join pg_class c on c.oid = p.owner and c.relnamespace = 'rebase'::regnamespace order by 1`
	r := harness.NewRigOn(t, pgtest.Empty(t))
	names, err := fs.Glob(migrations.FS, "*.sql")
	require.NoError(t, err)
	var before []string
	for i, name := range names {
		sql, err := fs.ReadFile(migrations.FS, name)
		require.NoError(t, err)
		require.NoError(t, schema.ApplyMigration(t.Context(), r.Pool, i+1, string(sql)))
		require.Empty(t, repairs(r), name)
		want := harness.List[string](r, `select definition`+parts)
		if slices.Equal(want, before) {
			continue
		}
		before = want
		r.Exec(strings.Join(harness.List[string](r, `select removal`+parts), ";"))
		r.Exec(strings.Join(repairs(r), " "))
		require.Equal(t, want, harness.List[string](r, `select definition`+parts), name)
	}
}

func TestAMissingTriggerIsOnlyAWarningThatNamesItsSchema(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRigWith(t, pgtest.New(t), &rebase.Options{Schema: "billing"})
	require.NoError(t, r.Q.Migrate(t.Context()))
	require.NoError(t, r.Q.Check(t.Context()))
	require.Empty(t, r.Log.Matching("needs a repair"))

	r.Exec(`drop trigger z_rebase_unparked on billing.jobs`)
	require.NoError(t, r.Q.Check(t.Context()))
	require.Len(t, r.Log.Matching("billing.jobs lacks its trigger z_rebase_unparked", "billing.releasing", "billing.moved()"), 1)
	require.Empty(t, repairs(r), "the other queue is complete")
}

func TestADisabledTriggerIsAWarningWithARepair(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	r.Exec(`alter table rebase.jobs disable trigger user`)
	require.NoError(t, r.Q.Check(t.Context()))
	require.Len(t, r.Log.Matching("rebase.jobs has its trigger free_key disabled"), 1)
	r.Exec(strings.Join(repairs(r), " "))
	require.Zero(t, harness.Ask[int](r, `select count(*) from pg_trigger where tgenabled = 'D'`))
	require.Empty(t, repairs(r))
}

func TestANewerSchemaMayLackATrigger(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	r.Exec(`drop trigger free_key on rebase.jobs`)
	require.Len(t, repairs(as(r, "worker")), 1)
	r.Exec(`insert into rebase.migrations (version, min_reader) values ($1, 1)`, schema.NewestVersion()+1)
	require.Empty(t, repairs(r))
}
