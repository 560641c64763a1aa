package progress

// No call of the library needs the walk that repairs jobs. Workers walk only once a minute, so the test also asks after each step.

import (
	"strings"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/upkeep/passes"
)

func (w *world) requireNoRepair(v *view) {
	var faults string
	require.NoError(w.t, w.owner.QueryRow(w.ctx, passes.FaultsSQL).Scan(&faults))
	if faults != "" || strings.Contains(w.story.String(), passes.RepairMessage) {
		w.fail(v, "a job needs a repair, or a worker has logged one: %s", faults)
	}
}
