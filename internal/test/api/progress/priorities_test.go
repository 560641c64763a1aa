package progress

// Priorities of tasks and lanes. A worker starts no job from a new claim while a higher priority could use the slot, and starts the
// higher of the jobs that it has claimed ahead. The rule that every job starts also covers a high priority that cannot use a slot.

import (
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/rebasejobs/rebase"
)

func (w *world) priority(l lane) int {
	o := w.declared[l.task]
	if o == nil {
		return 0
	}
	return o.Priority + o.LanePriorities[l.name]
}

type priorityModel struct {
	// metered are the tasks that have had a rate or a refusal at run time. Their jobs can wait for a moment that no view shows.
	metered map[string]bool
}

func priorities() feature {
	m := &priorityModel{metered: map[string]bool{}}
	return feature{
		setup: func(w *world) {
			for _, task := range tasks {
				w.declared[task].Priority = pick(w, -1, 0, 0, 1)
				if w.chance(60) {
					w.declared[task].LanePriorities = map[string]int{pick(w, w.lanes...): pick(w, -2, -1, 1, 2)}
				}
			}
		},
		operations: []operation{{3, compete}},
		observe: func(_ *view, b *pgx.Batch) {
			collect(b, `select task from rebase.limits where jobs is not null or held_until is not null`, func(rows []*struct{ Task string }) {
				for _, r := range rows {
					m.metered[r.Task] = true
				}
			})
		},
		explains: outranked,
		check:    m.check,
	}
}

// compete fills the slots, lets several tasks and lanes wait, and then frees one slot at a time.
func compete(w *world) {
	for _, n := range []int{defaultConcurrency*len(w.workers) + 2, 3, 3} {
		item := rebase.Item{Task: pick(w, tasks...), Payload: 0, Options: &rebase.EnqueueOptions{Lane: pick(w, w.lanes...)}}
		w.enqueue(slices.Repeat([]rebase.Item{item}, n)...)
	}
	for range 5 {
		w.withJob(func(j *job) bool { return j.started }, func(j *job) { w.end(j, succeeds) })
	}
}

// waitsForSlot reports whether only running jobs keep a job waiting.
func (j *job) waitsForSlot() bool {
	otherHold := slices.ContainsFunc(j.holds, func(r rebase.Reason) bool { return r != rebase.ReasonSlotsBusy && r != rebase.ReasonLaneBusy })
	return j.pending() && len(j.holds) > 0 && !otherHold
}

// outranked reports whether an explanation names a higher priority that waits for a slot.
func outranked(w *world, v *view, j *job, x *rebase.Explanation) bool {
	higher := lane{x.HigherTask, x.HigherLane}
	waits := v.count(func(h *job) bool { return h.lane() == higher && (h.waitsForSlot() || h.replaced) }) > 0
	return x.Reason == rebase.ReasonOutranked && slices.Contains(j.holds, rebase.ReasonSlotsBusy) && waits && w.priority(higher) > w.priority(j.lane())
}

// competes reports whether the job would have got a free slot of the named worker at the time of the view.
func (m *priorityModel) competes(w *world, v *view, h *job, name string) bool {
	o := w.declared[h.Task]
	if o == nil || m.metered[h.Task] || o.Rate.Jobs+o.LaneRate.Jobs > 0 {
		return false
	}
	if h.RunAt.Year() == 9999 { // a worker without a free slot finds the nudge only with its next claim
		return false
	}
	if w.atOwnLimit(v, name, h.Task) {
		return false
	}
	if h.claimed() {
		return !h.started && h.Worker == name
	}
	// If no worker has a slot, that is the first hold. A limit would be a second one.
	free := slices.ContainsFunc(w.workers, func(k *worker) bool { return w.hasSlot(v, k.name, h.Task) })
	return !free && !h.replaced && slices.Equal(h.holds, []rebase.Reason{rebase.ReasonSlotsBusy})
}

func (m *priorityModel) check(w *world, before, after *view) {
	for _, r := range after.startedSince(before) {
		claimedAhead := before.job(r.ID).Fence == r.Fence
		for _, h := range after.where((*job).unfinished) {
			earlier := before.job(h.ID)
			unchanged := h.ID != 0 && earlier.Fence == h.Fence && earlier.lane() == h.lane() && earlier.RunAt.Equal(h.RunAt)
			if !unchanged || w.priority(h.lane()) <= w.priority(lane{r.Task, r.Lane}) {
				continue
			}
			if claimedAhead && h.pending() {
				continue // a job that was claimed ahead is not recalled
			}
			if m.competes(w, before, earlier, r.LockedBy) && m.competes(w, after, h, r.LockedBy) {
				w.fail(after, "job %d (%s/%s) has started on %s while %v waits with a higher priority", r.ID, r.Task, r.Lane, r.LockedBy, h)
			}
		}
	}
}
