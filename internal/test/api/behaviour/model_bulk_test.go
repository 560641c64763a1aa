package behaviour_test

// Bulk operations in the model: each changes exactly the jobs of its filter, and returns their number.

import (
	"cmp"
	"slices"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/rebasejobs/rebase"
)

// drawFilter selects the family or the task of a job. It returns nil if there is no job.
func (m *model) drawFilter(rt *rapid.T) (rebase.Filter, func(*modelJob) bool) {
	of := m.drawJob(rt)
	switch {
	case of == nil:
		return rebase.Filter{}, nil
	case rapid.Bool().Draw(rt, "whole task"):
		return rebase.Filter{Task: of.task}, func(j *modelJob) bool { return j.task == of.task }
	}
	return rebase.Filter{Family: of.id}, func(j *modelJob) bool { return m.descends(j, of) }
}

func (m *model) bulk(rt *rapid.T) {
	f, selects := m.drawFilter(rt)
	if selects == nil {
		return
	}
	those := func(match func(*modelJob) bool) []int64 {
		return append([]int64{}, m.anyIDs(func(j *modelJob) bool { return selects(j) && match(j) })...)
	}
	q, done := m.disturb(rt, cmp.Or(f.Task, "plain"))
	defer done()
	var ids []int64
	var n int
	var err error
	switch ctx := m.t.Context(); rapid.SampledFrom([]string{"cancel", "delete", "redrive", "run now"}).Draw(rt, "operation") {
	case "cancel":
		ids = those(func(j *modelJob) bool { return !j.finished() })
		n, err = q.CancelAll(ctx, f, "why")
		m.cancelled(ids, f.Task != "")
	case "delete":
		deletable := those(func(j *modelJob) bool { return j.status != rebase.StatusRunning })
		ids = those(func(j *modelJob) bool {
			stays := m.isNeeded(j) && !slices.Contains(deletable, m.parents[j.id])
			return j.status != rebase.StatusRunning && !stays
		})
		n, err = q.DeleteAll(ctx, f)
		m.deleted(ids...)
	case "redrive": // the model does not know which of two dead letters with one key is older
		ids = those(func(j *modelJob) bool { return j.status == rebase.StatusFailed && j.key == "" })
		n, err = q.Redrive(ctx, rebase.Filter{IDs: rebase.IDs(ids...)}, 0)
		m.retried(ids...)
	default:
		ids = those(func(j *modelJob) bool {
			waits := !j.due || j.awaits != 0
			return j.status == rebase.StatusPending && waits && !m.parked[j.id]
		})
		n, err = q.RunNow(ctx, f)
		for _, id := range ids {
			m.jobs[id].due = true
			delete(m.later, id)
		}
	}
	require.NoError(rt, err)
	require.Len(rt, ids, n)
}

func (m *model) cancelled(ids []int64, withFollowers bool) {
	for _, id := range ids {
		j := m.jobs[id]
		j.status, j.fence = rebase.StatusCancelled, 0
		j.note()
		if withFollowers {
			delete(m.next, modelKey{j.task, j.key})
		}
	}
}

func (m *model) deleted(ids ...int64) {
	for _, id := range ids {
		if j := m.jobs[id]; m.unique[j.task] == j && j.runs == 0 && !j.finished() {
			delete(m.unique, j.task)
		}
		delete(m.jobs, id)
	}
}

func (m *model) retried(ids ...int64) {
	for _, id := range ids {
		j := m.jobs[id]
		m.later[id] = m.later[id] && j.status == rebase.StatusFailed
		j.status, j.fence, j.attempts, j.crashes, j.setbacks, j.started, j.due = rebase.StatusPending, 0, 0, 0, 0, false, !m.later[id]
	}
	for _, id := range ids {
		if m.hasUnfinishedChild(id) || m.sequence[id] {
			m.jobs[id].due, m.parked[id] = false, true
		} else {
			delete(m.later, id)
		}
	}
}
