package schema_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// documentedIndex is the statement with which the steps for older databases build jobs_due before its migration.
const documentedIndex = `create index concurrently jobs_due on rebase.jobs (task, run_at, id)
  where finished_at is null and octet_length(lane) > 0`

func TestMigrateKeepsTheIndexThatWasBuiltAsDocumented(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	const index = `select indexrelid::bigint from pg_index where indexrelid = 'rebase.jobs_due'::regclass`
	want := harness.NewRig(t).SchemaOf()
	for _, valid := range []bool{true, false} {
		r := harness.NewRigOn(t, pgtest.Empty(t))
		r.MigrateTo(3)
		r.Exec(documentedIndex)
		r.Exec(`update pg_index set indisvalid = $1 where indexrelid = 'rebase.jobs_due'::regclass`, valid)
		built := harness.Ask[int64](r, index)
		require.NoError(t, r.Q.Migrate(t.Context()))
		require.Equal(t, valid, built == harness.Ask[int64](r, index), "only a failed build is repeated")
		require.Equal(t, want, r.SchemaOf())
	}
}
