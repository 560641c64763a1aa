package retention_test

// Guarantee 2 on a schema that has children, but not yet those of Workflow.Start.

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func TestEachPurgeOnVersion27KeepsOnlyTheChildOfAWaitingParent(t *testing.T) {
	t.Parallel()
	for name, purge := range map[string]func(*harness.Rig){"the sweep": purgeBySweep, "purge": purgeManually} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := harness.NewRigOn(t, pgtest.Empty(t))
			r.MigrateTo(27)
			r.Enqueue("parent", harness.Above(rebase.Item{Task: "child"}, rebase.Item{Task: "sibling"}))
			r.Enqueue("single", nil)
			r.Drain(map[string]rebase.Handler{"child": harness.Succeed, "single": harness.Succeed})
			r.Exec(`update rebase.jobs set finished_at = finished_at - interval '1 year' where finished_at is not null`)
			purge(r)
			require.ElementsMatch(t, []string{"parent", "child", "sibling"}, harness.List[string](r, `select task from rebase.jobs`))
		})
	}
}
