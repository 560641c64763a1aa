package advice_test

import (
	"context"
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/bridge"
	"github.com/rebasejobs/rebase/internal/store/family"
)

// These tests examine only one job, so two families already count as a large outage.

// The redrive of a whole task would also revive the jobs that were cancelled on purpose.
func TestALargeRepairWithCancelledJobsSelectsNoWholeTask(t *testing.T) {
	t.Parallel()
	s := newStore(t, 0, false)
	s.place(2, func(ctx context.Context, job *rebase.Job, n int) (int, error) {
		return ship.Call(ctx, job, "ship", n, later)
	})
	for _, id := range s.Listed(rebase.Filter{Task: string(ship)}) {
		s.shell(fmt.Sprint("rebase cancel ", id))
	}
	require.Equal(t, 2, s.Count(`task = 'order' and dead`))

	pool, _ := bridge.Queue(s.Q)
	o, err := family.Examine(t.Context(), pool, s.orders, 1)
	require.NoError(t, err)
	require.Empty(t, o.Repair.Tasks)
	require.Len(t, o.Repair.IDs, 2, "the first order and its child")
	require.True(t, o.Repair.More)
}
