package planner_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/worker/claimer/planner"
	"github.com/rebasejobs/rebase/internal/worker/dispatch"
)

// beatingWithTasks returns a beating worker with n tasks.
func beatingWithTasks(t *testing.T, n int) *fixture {
	tasks := []*dispatch.Task{{Name: "a"}, {Name: "b"}}
	for len(tasks) < n {
		tasks = append(tasks, &dispatch.Task{Name: fmt.Sprint(len(tasks))})
	}
	f := newFixture(t, tasks...).doze().beat()
	f.skims()
	return f
}

func TestOnlySkimsOfHundredsOfTasksAreSparse(t *testing.T) {
	t.Parallel()
	require.False(t, beatingWithTasks(t, 50).beats(0, nil).Sparse)
	require.True(t, beatingWithTasks(t, 500).beats(0, nil).Sparse)
}

func TestHopsThatDoNotPayAreRare(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		inVain     bool
		took, rest time.Duration
	}{
		"too many tasks": {inVain: true, took: ms, rest: sec},
		"a slow skim":    {took: 20 * ms, rest: 2 * sec},
	} {
		f := beatingWithTasks(t, 500)
		for range 2 {
			f.pass(f.waits())
			s := next[*planner.Skim](f)
			require.True(t, s.Sparse, name)
			f.answer(&s.Reads)
			s.HopsInVain = c.inVain
			f.pass(c.took)
			f.Skimmed(s, f.now)
		}
		ended := f.now
		for sparse := false; !sparse; {
			sparse = f.beats(0, nil).Sparse
		}
		require.InDelta(t, c.rest, f.now.Sub(ended), float64(planner.Beat), name)
	}
}
