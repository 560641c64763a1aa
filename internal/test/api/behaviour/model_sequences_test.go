package behaviour_test

// One sequence in the model: its jobs are parked until they get the turn, and a dead letter keeps it.

import (
	"slices"

	"pgregory.net/rapid"

	"github.com/rebasejobs/rebase"
)

func (m *model) enqueueInSequence(rt *rapid.T) {
	item := drawItem(rt, true)
	item.Options.Sequence = "s"
	if j := m.enqueueItem(rt, item, m.holder(item.Task, item.Options.IdempotencyKey)); j != nil {
		j.due, m.parked[j.id], m.sequence[j.id] = false, true, true
	}
}

// places returns the jobs that have not left the sequence.
func (m *model) places() []int64 {
	return m.anyIDs(func(j *modelJob) bool {
		left := j.status == rebase.StatusSucceeded || j.status == rebase.StatusCancelled
		return m.sequence[j.id] && !left
	})
}

// holdsUpSequence reports whether other jobs wait for the job's turn to end. Retention keeps such a dead letter.
func (m *model) holdsUpSequence(j *modelJob) bool { return j.id == m.turn && len(m.places()) > 1 }

// passTurn gives the turn to the oldest job of the sequence, if the job that had it has left.
func (m *model) passTurn() {
	places := m.places()
	if len(places) == 0 {
		m.turn = 0
	} else if !slices.Contains(places, m.turn) {
		m.turn = places[0]
	}
}
