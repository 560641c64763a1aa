package planner_test

// Skims of tasks with limits.

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/worker/claimer/planner"
	"github.com/rebasejobs/rebase/internal/worker/dispatch"
)

func TestASkimGetsTheSlotsOfLanesAndNoRoomForATaskWithARate(t *testing.T) {
	t.Parallel()
	noRoom := []planner.Ask{{Task: "a"}}
	for name, c := range map[string]struct {
		task              *dispatch.Task
		narrow, laneSlots []planner.Ask
	}{
		"LaneConcurrency":    {&dispatch.Task{LaneLimit: 3}, nil, []planner.Ask{{Task: "a", Jobs: 3}}},
		"very many slots":    {&dispatch.Task{LaneLimit: 5000}, nil, []planner.Ask{{Task: "a", Jobs: 32}}},
		"few slots":          {&dispatch.Task{LaneLimit: 3, Limit: 2}, []planner.Ask{{Task: "a", Jobs: 2}}, []planner.Ask{{Task: "a", Jobs: 3}}},
		"a rate of the task": {&dispatch.Task{LaneLimit: 3, Rate: 1}, noRoom, nil},
		"a rate of lanes":    {&dispatch.Task{LaneRate: 1}, noRoom, nil},
	} {
		c.task.Name = "a"
		f := newFixture(t, c.task).doze()
		f.Notified("a", f.now)
		s := f.skims()
		require.Equal(t, c.narrow, s.Narrow, name)
		require.Equal(t, c.laneSlots, s.LaneSlots, name)
	}
}

// No wake-up follows the end of a job, so no other worker knows that its slot is free.
func TestTheEndOfAJobOutsideTheShiftCostsOneSkim(t *testing.T) {
	t.Parallel()
	f := newFixture(t, &dispatch.Task{Name: "a", LaneLimit: 1}).doze().ranked(0).beat()
	f.skims(planner.Seen{Task: "a", Lane: "x", Claimed: true})
	f.pass(planner.Shift)
	f.succeeds()
	s := f.skims()
	require.True(t, s.FromHeads)
	require.Equal(t, []planner.Ask{{Task: "a", Jobs: 1}}, s.LaneSlots)
	require.Greater(t, f.waits(), planner.Shift)
}

// Under an old snapshot, a count passes the dead entries of all jobs that its lane has had since.
func TestBeatsDoNotCountLanesWhileSkimsFromTheHeadsAreSlow(t *testing.T) {
	t.Parallel()
	f := newFixture(t, &dispatch.Task{Name: "a", LaneLimit: 1}, &dispatch.Task{Name: "b"}).doze().beat()
	f.skims()
	for range 3 {
		require.NotEmpty(t, f.beatsFromHeads(20*ms).LaneSlots, "a few slow skims may have met a busy machine")
	}
	s := f.beatsFromHeads(0)
	require.Empty(t, s.LaneSlots)
	require.Equal(t, []planner.Ask{{Task: "a"}}, s.Narrow)
	require.NotEmpty(t, f.beatsFromHeads(0).LaneSlots)
}

// beatsFromHeads lets quick beats pass until one starts at the heads, and lets that one take the given time.
func (f *fixture) beatsFromHeads(took time.Duration) *planner.Skim {
	for {
		f.pass(f.waits())
		s := next[*planner.Skim](f)
		f.answer(&s.Reads)
		s.Seen = []planner.Seen{taken("b")} // otherwise the worker would stop beating
		if s.FromHeads {
			f.pass(took)
		}
		f.Skimmed(s, f.now)
		if s.FromHeads {
			return s
		}
	}
}

func TestABeatStartsAJobInALaneThatWasFullUntilAnotherWorkerEmptiedIt(t *testing.T) {
	t.Parallel()
	due := func(found *planner.Findings) { found.Lanes["a"] = []string{"x"} }
	f := newFixture(t, &dispatch.Task{Name: "a", LaneLimit: 1}, &dispatch.Task{Name: "b"}).doze()
	f.d.Wake("a")
	f.blocked("x")
	f.beat()
	s := next[*planner.Skim](f)
	f.answer(&s.Reads)
	due(&s.Found)
	f.Skimmed(s, f.now)
	next[planner.Wait](f) // the lane is still full

	f.beats(0, nil)
	f.beats(0, due)
	require.Equal(t, []string{"x"}, f.claim().Batches[0].Parts[0].Lanes)
}
