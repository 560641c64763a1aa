package turns_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/worker/claimer/stop"
	"github.com/rebasejobs/rebase/internal/worker/claimer/turns"
)

// shares returns the size of each fetch of a claim of two tasks. The one with the given index has limits and due jobs.
func shares(counted, room int, last stop.Reason) (sizes []int) {
	requests := []turns.Request{{Task: new(turns.NewTask("a", 0, nil)), Want: room, LastStop: last}, {Task: new(turns.NewTask("b", 0, nil)), Want: room, LastStop: last}}
	requests[counted].Counted = true
	requests[counted].Task.Lanes.Add("x")
	for _, b := range new(turns.Order).Divide(requests, turns.Room{Jobs: room, Free: room}).Fetches {
		sizes = append(sizes, b.Wanted)
	}
	return sizes
}

// The counted claims of a task run one after the other, so their size limits its throughput.
func TestIdleTasksLeaveTheirRoomToATaskWithLimits(t *testing.T) {
	t.Parallel()
	require.Equal(t, []int{9, 1}, shares(0, 10, stop.NoJob))
	require.Equal(t, []int{1, 9}, shares(1, 10, stop.NoJob))
	require.Equal(t, []int{1}, shares(1, 1, stop.NoJob))
	require.Equal(t, []int{5, 5}, shares(1, 10, stop.NoRoom))
}
