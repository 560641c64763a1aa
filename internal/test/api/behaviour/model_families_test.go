package behaviour_test

// Families in the model: a parent is parked until its last child has ended.

import (
	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/rebasejobs/rebase"
)

// enqueueFamily makes a parent with children, or no job if the parent's key is taken.
func (m *model) enqueueFamily(rt *rapid.T) {
	p := drawItem(rt, true)
	for range rapid.IntRange(1, 2).Draw(rt, "children") {
		c := m.numbered(drawItem(rt, false))
		if rapid.IntRange(0, 3).Draw(rt, "grandchild") == 3 {
			c.Options.Children = []rebase.Item{m.numbered(drawItem(rt, false))}
		}
		p.Options.Children = append(p.Options.Children, c)
	}
	if j := m.enqueueItem(rt, p, m.holder(p.Task, p.Options.IdempotencyKey)); j != nil {
		m.adoptChildren(rt, j, p)
	}
}

func (m *model) adoptChildren(rt *rapid.T, j *modelJob, item rebase.Item) {
	for _, c := range item.Options.Children {
		child := m.adopt(rt, c)
		j.due, m.parked[j.id], m.parents[child.id] = false, true, j.id
		m.adoptChildren(rt, child, c)
	}
}

// descends reports whether j is root or one of its descendants.
func (m *model) descends(j, root *modelJob) bool {
	return j == root || j != nil && m.descends(m.jobs[m.parents[j.id]], root)
}

func (m *model) hasUnfinishedChild(id int64) bool {
	return len(m.anyIDs(func(c *modelJob) bool { return m.parents[c.id] == id && !c.finished() })) > 0
}

// releaseParked runs a pass.
func (m *model) releaseParked() {
	require.NoError(m.rt, m.workers[0].Keep())
	m.passTurn()
	for id := range m.parked {
		hasTurn := !m.sequence[id] || id == m.turn
		if j := m.jobs[id]; j == nil || j.finished() {
			delete(m.parked, id)
		} else if hasTurn && !m.hasUnfinishedChild(id) {
			j.due = !m.later[id]
			delete(m.later, id)
			delete(m.parked, id)
		}
	}
}
