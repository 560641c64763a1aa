package planner_test

// A beating worker beside the due jobs of a paused lane.

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/worker/claimer/planner"
)

// besidePause returns a beating worker that has found due jobs in a paused lane of the task "a".
func besidePause(t *testing.T) *fixture {
	f := newFixture(t).doze().beat()
	f.skims(slices.Repeat([]planner.Seen{{Task: "a"}}, planner.MostSkimmed)...)
	f.skims()
	f.claimsNothing()
	poll := f.poll()
	poll.Found.Paused["a"] = true
	f.Polled(poll, f.now)
	return f
}

// beats waits for the next beat, and lets it take the given time. find can fill in what its poll has found.
func (f *fixture) beats(took time.Duration, find func(*planner.Findings)) *planner.Skim {
	f.t.Helper()
	f.pass(f.waits())
	s := next[*planner.Skim](f)
	f.answer(&s.Reads)
	s.Seen = []planner.Seen{taken("b")} // otherwise the worker would stop beating
	if find != nil {
		find(&s.Found)
	}
	f.pass(took)
	f.Skimmed(s, f.now)
	return s
}

func TestSlowPollsBesideAPausedLaneHaveTheirOwnPace(t *testing.T) {
	t.Parallel()
	f := besidePause(t)
	require.True(t, f.beats(10*ms, nil).Polls[0].FromHeads())
	slow := f.beats(10*ms, nil)
	require.True(t, slow.Polls[0].FromHeads(), "one slow poll may have met a busy machine")

	ended := f.now
	s := f.beats(0, nil)
	require.Equal(t, slow.Found.Sent.Add(-sec), s.Polls[0].Since, "finds the jobs that were committed late")
	require.True(t, s.FromHeads, "the slow poll does not affect the other tasks")
	for !s.Polls[0].FromHeads() && f.now.Sub(ended) < sec {
		s = f.beats(0, nil)
	}
	require.InDelta(t, 200*ms, f.now.Sub(ended), float64(planner.Beat))
}

func TestNoPollFollowsAClaimBesideAPausedLaneUnlessTheBeatHasLeftLanesUnread(t *testing.T) {
	t.Parallel()
	for after, want := range map[string]planner.Step{"": planner.Wait{}, "paused-2000": &planner.Poll{}} {
		f := besidePause(t)
		f.beats(0, func(found *planner.Findings) {
			found.Lanes["a"] = []string{"open"}
			found.After["a"] = after
		})
		f.delivers(f.claim(), "a", "open")
		require.IsType(t, want, f.Next(f.now), "after %q", after)
	}
}
