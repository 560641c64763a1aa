package schema_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/test/harness"
)

// Without these settings, a trigger plans for each row of an operator's statement, or scans a table that was once empty.
func TestEachTriggerForRowsKeepsAPlanThatScansNoTable(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	require.Empty(t, harness.List[string](r, `
		select p.proname::text
		from pg_trigger g join pg_proc p on p.oid = g.tgfoid
		where not g.tgisinternal and g.tgtype & 1 = 1
		and (p.proconfig @> '{plan_cache_mode=force_generic_plan, enable_seqscan=off, jit=off}') is not true`))
}
