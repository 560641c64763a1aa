package progress

// Rates, slots and paused lanes, in code and at run time, and services that refuse calls.

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
)

var (
	quickRate = rebase.Rate{Jobs: 50, Burst: 1}
	slowRate  = rebase.Rate{Jobs: 1, Per: long}
)

type limitModel struct {
	set     map[lane]rebase.Limits // the lane "" is the task
	paused  map[lane]bool
	refused map[lane]time.Time // the end of RateLimited
	refill  map[lane]time.Time // when the bucket of a task or lane is full
	spent   map[lane]time.Time // the same after the last step
}

func limits() feature {
	m := &limitModel{set: map[lane]rebase.Limits{}, paused: map[lane]bool{}}
	return feature{
		setup: func(w *world) {
			w.declared[w.task()].Rate = pick(w, rebase.Rate{}, quickRate)
			w.declared[w.task()].LaneConcurrency = pick(w, 0, 0, 1, 2)
			w.declared[w.task()].LaneRate = pick(w, rebase.Rate{}, quickRate)
		},
		operations: []operation{
			{2, func(w *world) {
				task := w.task()
				m.apply(w, rebase.Limits{Task: task, Slots: pick(w, 1, 1, 3)})
				if w.chance(50) {
					backlog(w, task)
				}
			}},
			{1, func(w *world) {
				m.apply(w, rebase.Limits{Task: w.task(), Rate: pick(w, quickRate, slowRate), Slots: pick(w, 0, 0, 2)})
			}},
			{2, func(w *world) {
				if name := pick(w, w.lanes...); name != "" {
					l := rebase.Limits{Task: w.task(), Lane: name, Slots: pick(w, 0, 1, 3)}
					m.pause(w, lane{l.Task, l.Lane}, w.chance(40))
					m.apply(w, l)
				}
			}},
			{2, func(w *world) {
				if name := pick(w, w.lanes...); name != "" {
					task := w.task()
					m.apply(w, rebase.Limits{Task: task, Lane: name, Rate: pick(w, quickRate, slowRate), Slots: pick(w, 0, 0, 1)})
					w.enqueue(slices.Repeat([]rebase.Item{{Task: task, Payload: 0, Options: &rebase.EnqueueOptions{Lane: name}}}, 3)...)
				}
			}},
			{2, func(w *world) {
				w.withJob(func(j *job) bool { return j.pending() && len(m.holds(w, w.view, j)) > 0 }, func(j *job) {
					l := rebase.Limits{Task: j.Task, Lane: pick(w, "", j.Lane)}
					m.apply(w, l)
					m.pause(w, lane{l.Task, l.Lane}, false)
				})
			}},
		},
		endings: []ending{
			{name: "is refused for a moment", timed: true, returns: rebase.RateLimited(moment, harness.ErrBoom)},
			{name: "is refused for long", returns: rebase.RateLimited(long, harness.ErrBoom)},
		},
		observe: func(_ *view, b *pgx.Batch) {
			m.refused = laneTimes(b, `select task, lane, held_until from rebase.limits where held_until is not null`)
			m.refill = laneTimes(b, `select task, '', full_at from rebase.buckets union all select task, lane, full_at from rebase.lane_buckets`)
		},
		beforeOnce: m.raiseRates,
		holds:      m.holds,
		awaits: func(_ *world, v *view) string {
			if slices.ContainsFunc(slices.Collect(maps.Values(m.refused)), v.soon) {
				return "a short refusal does not end"
			}
			return ""
		},
		check: m.check,
	}
}

// laneTimes returns a map that is filled when the batch has run.
func laneTimes(b *pgx.Batch, sql string) map[lane]time.Time {
	type row struct {
		Task, Lane string
		At         time.Time
	}
	times := map[lane]time.Time{}
	collect(b, sql, func(rows []*row) {
		for _, r := range rows {
			times[lane{r.Task, r.Lane}] = r.At
		}
	})
	return times
}

func (m *limitModel) apply(w *world, l rebase.Limits) {
	m.set[lane{l.Task, l.Lane}] = l
	w.step("SetLimits "+describe(l), func() error { return w.operator.SetLimits(w.ctx, l) })
}

// pause pauses or resumes a lane.
func (m *limitModel) pause(w *world, l lane, paused bool) {
	if m.paused[l] == paused {
		return
	}
	m.paused[l] = paused
	name, call := "ResumeLane ", w.operator.ResumeLane
	if paused {
		name, call = "PauseLane ", w.operator.PauseLane
	}
	w.step(name+l.task+" "+l.name, func() error { return call(w.ctx, l.task, l.name) })
}

// raiseRates replaces the slow rates, because RunOnce waits for the tokens of due jobs.
func (m *limitModel) raiseRates(w *world) {
	for _, task := range tasks {
		for _, name := range w.lanes {
			if l := m.set[lane{task, name}]; l.Rate == slowRate {
				l.Rate = quickRate
				m.apply(w, l)
			}
		}
	}
}

// room returns how many more jobs of a lane may be claimed. The lane "" is the task.
func (m *limitModel) room(w *world, v *view, l lane) int {
	slots := m.set[l].Slots
	if l.name != "" {
		slots = cmp.Or(slots, w.declared[l.task].LaneConcurrency)
	}
	return cmp.Or(slots, math.MaxInt) - v.count(func(j *job) bool { return j.claimed() && j.Task == l.task && (l.name == "" || j.Lane == l.name) })
}

// exhausted reports whether the next token of a lane comes after the story. The lane "" is the task.
func (m *limitModel) exhausted(v *view, l lane) bool {
	return m.set[l].Rate == slowRate && v.distant(m.refill[l])
}

func (m *limitModel) holds(w *world, v *view, j *job) []rebase.Reason {
	task := lane{task: j.Task}
	return slices.Concat(
		when(m.paused[j.lane()], rebase.ReasonPaused),
		when(m.room(w, v, task) <= 0, rebase.ReasonSlotsBusy),
		when(j.Lane != "" && m.room(w, v, j.lane()) <= 0, rebase.ReasonLaneBusy),
		when(m.exhausted(v, task) || m.exhausted(v, j.lane()), rebase.ReasonRateLimited),
		when(v.distant(m.refused[task]) || v.distant(m.refused[j.lane()]), rebase.ReasonRateLimited),
	)
}

// check requires that no claim has exceeded a limit.
func (m *limitModel) check(w *world, before, after *view) {
	begun := map[lane]int{}
	for _, r := range after.startedSince(before) {
		if l := (lane{r.Task, r.Lane}); l.name != "" && m.set[l].Rate == slowRate && before.job(r.ID).Fence != r.Fence {
			if begun[l]++; begun[l] > 1 || before.distant(m.spent[l]) {
				w.fail(after, "job %d has begun without a token of its lane", r.ID)
			}
		}
	}
	m.spent = m.refill
	for _, j := range after.where(func(j *job) bool { return j.claimed() && before.job(j.ID).Fence != j.Fence }) {
		if m.paused[j.lane()] || m.room(w, after, j.lane()) < 0 || m.room(w, after, lane{task: j.Task}) < 0 {
			w.fail(after, "%v was claimed in spite of a limit", j)
		}
	}
}
