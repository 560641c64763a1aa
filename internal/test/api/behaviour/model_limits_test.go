package behaviour_test

// Limits in the model: the task "laned" and its lane x can have slots, and the lane can be paused.

import (
	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/rebasejobs/rebase"
)

type modelLimits struct {
	rebase.Limits
	paused bool
}

// setLimits changes a limit. The workers give back what they have not started, and read the limits with a claim of no jobs.
func (m *model) setLimits(rt *rapid.T) {
	l := rebase.Limits{Task: "laned", Lane: rapid.SampledFrom([]string{"", "x"}).Draw(rt, "lane"), Slots: rapid.IntRange(0, 2).Draw(rt, "slots")}
	paused := l.Lane != "" && rapid.Bool().Draw(rt, "paused")
	if paused {
		require.NoError(rt, m.q.PauseLane(m.t.Context(), l.Task, l.Lane))
	} else if l.Lane != "" {
		require.NoError(rt, m.q.ResumeLane(m.t.Context(), l.Task, l.Lane))
	}
	require.NoError(rt, m.q.SetLimits(m.t.Context(), l))
	m.limits[l.Lane] = modelLimits{l, paused}
	for w, worker := range m.workers {
		m.release(rt, w)
		_, err := worker.Claim(l.Task, 0, false, false)
		require.NoError(rt, err)
	}
}

// limited reports whether a limit keeps the job from starting.
func (m *model) limited(j *modelJob) bool {
	for _, l := range m.limits {
		applies := func(o *modelJob) bool { return o.task == l.Task && (l.Lane == "" || o.lane == l.Lane) }
		running := m.anyIDs(func(o *modelJob) bool { return applies(o) && o.status == rebase.StatusRunning })
		if applies(j) && (l.paused || l.Slots > 0 && len(running) >= l.Slots) {
			return true
		}
	}
	return false
}
