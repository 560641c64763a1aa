package progress

// Sequence, After and AnyOutcome. The story copies these options into Meta, so the model reads rebase.jobs. It reads rebase.conditions only to
// learn whether a dead letter has left its sequence, and checks that it was allowed to.
//
// A pass is invisible to the model. Two outcomes depend on whether one has run: a job that is retried after its end may still have
// its turn, and a success that was undone by Retry or Delete may still count. The model then allows both.

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
)

// A condition is what a job was enqueued with.
type condition struct {
	Sequence   string
	After      []int64
	Published  bool
	AnyOutcome bool
}

type edge struct{ job, awaited int64 }

type orderModel struct {
	conditions map[int64]condition // as first seen, because Replace changes Meta
	turn       map[string]int64    // the last job that had the turn
	succeeded  map[edge]bool       // at some time since the enqueue; with AnyOutcome, any end counts
}

// The event of a dead letter or a cancellation can inherit its Meta.
const conditionsSQL = `
select id, task, (meta ->> 'condition')::jsonb
from rebase.jobs
where meta ? 'condition' and coalesce(idempotency_key, '') !~ '^(failed|cancelled):'`

const leftSQL = `select j.id from rebase.jobs j join rebase.conditions c using (id) where j.dead and c.sequence is not null and c.place is null`

func order() feature {
	m := &orderModel{conditions: map[int64]condition{}, turn: map[string]int64{}, succeeded: map[edge]bool{}}
	return feature{
		operations: []operation{
			{5, m.enqueue},
			{1, func(w *world) {
				if o := w.item().Options; w.publish != nil {
					m.draw(w, o, true)
					w.publish(o)
				}
			}},
			{5, func(w *world) {
				e := pick(w, w.endings()...)
				w.withJob(func(j *job) bool { return j.started && m.matters(j) }, func(j *job) { w.end(j, e) })
			}},
			{3, func(w *world) { w.withJob(m.matters, func(j *job) { operateOn(w, j) }) }},
			{4, m.relay},
			{1, m.runNow},
			{1, m.cancelSequence},
		},
		observe: m.observe,
		holds:   m.holds,
		// Workers without a free slot are not notified, so the job can stay parked. The sentence must not blame a job that is not in its way.
		explains: func(w *world, v *view, j *job, x *rebase.Explanation) bool {
			if m.doomed(v, j) && (x.Reason == rebase.ReasonAfter || x.Reason == rebase.ReasonSequence) {
				return true
			}
			return j.parked() && !m.behind(v, j) && !m.unmet(v, j) && strings.Contains(x.String(), "is ready, but")
		},
		check: m.check,
	}
}

func (m *orderModel) enqueue(w *world) {
	items := w.items(pick(w, 1, 1, 2, 4))
	for _, item := range items {
		m.draw(w, item.Options, false)
	}
	w.enqueue(items...)
}

// draw adds a sequence, dependencies or both. The key "k" lets Replace and Debounce meet a parked job.
func (m *orderModel) draw(w *world, o *rebase.EnqueueOptions, published bool) {
	o.Sequence = pick(w, "", "x", "x", "y")
	if o.Sequence == "" || w.chance(25) {
		for range pick(w, 1, 1, 2) {
			open := w.chance(80)
			w.withJob(func(j *job) bool { return j.unfinished() == open }, func(j *job) { o.After = append(o.After, j.ID) })
		}
	}
	if o.IdempotencyKey = pick(w, "", "", "", "k"); o.IdempotencyKey != "" && (o.After != nil || published) {
		o.IdempotencyKey = "ordered"
	}
	o.AnyOutcome = w.chance(30)
	m.note(w, o, published)
}

// note copies the conditions into Meta.
func (*orderModel) note(w *world, o *rebase.EnqueueOptions, published bool) {
	text, err := json.Marshal(condition{o.Sequence, o.After, published, o.AnyOutcome})
	require.NoError(w.t, err)
	o.Meta = map[string]string{"condition": string(text)}
}

// matters reports whether the job has a condition, or is part of one.
func (m *orderModel) matters(j *job) bool {
	for id, c := range m.conditions {
		if id == j.ID || slices.Contains(c.After, j.ID) {
			return true
		}
	}
	return false
}

func operateOn(w *world, j *job) {
	switch {
	case w.repairable(j) && w.chance(30):
		pick(w, mark, mark, edit)(w, j)
	case !j.claimed() && w.chance(50):
		w.discard(fmt.Sprint("Delete ", j), func() error { return w.operator.Delete(w.ctx, j.ID) })
	case j.unfinished():
		w.discard(fmt.Sprint("Cancel ", j), func() error { return w.operator.Cancel(w.ctx, j.ID, "") })
	default:
		w.step(fmt.Sprint("Retry ", j), func() error { return unlessKeyTaken(w.operator.Retry(w.ctx, j.ID)) })
	}
}

// relay fills a new sequence, frees the slots, and then acts on the job with the turn, so that the turn must move or stay.
func (m *orderModel) relay(w *world) {
	items, sequence := w.items(3), fmt.Sprint("relay ", w.at)
	for _, item := range items {
		item.Options.Sequence = sequence
		item.Options.AnyOutcome = w.chance(30)
		m.note(w, item.Options, false)
	}
	w.step("all running jobs succeed", func() error {
		w.gate.release(succeeds, func(*run) bool { return true })
		return nil
	})
	w.enqueue(items...)
	for range 3 {
		e := pick(w, failsForGood, pick(w, w.endings()...))
		w.withJob(func(j *job) bool { return m.conditions[j.ID].Sequence == sequence && j.hasTurn() }, func(j *job) {
			if j.started {
				w.end(j, e)
			} else {
				operateOn(w, j)
			}
		})
	}
}

// runNow must not start a job that waits for another one.
func (m *orderModel) runNow(w *world) {
	w.withJob(func(j *job) bool { return j.parked() && (m.behind(w.view, j) || m.unmet(w.view, j)) }, func(j *job) {
		w.step(fmt.Sprint("RunNow ", j), func() error {
			n, err := w.operator.RunNow(w.ctx, rebase.Filter{IDs: rebase.IDs(j.ID)})
			require.Zero(w.t, n, "RunNow has counted %v", j)
			return err
		})
	})
}

func (m *orderModel) cancelSequence(w *world) {
	w.withJob(func(j *job) bool { return j.unfinished() && m.conditions[j.ID].Sequence != "" }, func(j *job) {
		f := rebase.Filter{Sequence: m.conditions[j.ID].Sequence}
		w.discard("CancelAll "+describe(f), func() error { return errorOf(w.operator.CancelAll(w.ctx, f, "")) })
		if left := m.members(w.view, f.Sequence); slices.ContainsFunc(left, (*job).unfinished) {
			w.fail(w.view, "CancelAll has left some of %v", left)
		}
	})
}

func (m *orderModel) observe(v *view, b *pgx.Batch) {
	collect(b, leftSQL, func(rows []*struct{ ID int64 }) {
		for _, r := range rows {
			v.job(r.ID).left = true
		}
	})
	type row struct {
		ID        int64
		Task      string
		Condition condition
	}
	collect(b, conditionsSQL, func(rows []*row) {
		for _, r := range rows {
			if r.Condition.Published && r.Condition.Sequence != "" {
				r.Condition.Sequence = r.Task + ":" + r.Condition.Sequence
			}
			m.conditions[r.ID] = r.Condition
		}
	})
}

// blocks reports whether later jobs must wait for the job.
func (j *job) blocks() bool { return j.unfinished() || j.Status == rebase.StatusFailed }

func (j *job) hasPlace() bool { return j.blocks() && !j.left }

func (j *job) hasTurn() bool { return j.hasPlace() && !j.parked() }

// members returns the jobs that have a place in the sequence, by their ids.
func (m *orderModel) members(v *view, sequence string) []*job {
	return v.where(func(j *job) bool { return sequence != "" && m.conditions[j.ID].Sequence == sequence && j.hasPlace() })
}

// heads returns the jobs that can be the first of the sequence. If a job with AnyOutcome follows a dead letter, it returns both.
func (m *orderModel) heads(v *view, sequence string) []*job {
	members := m.members(v, sequence)
	if i := slices.IndexFunc(members, (*job).hasTurn); i >= 0 {
		others := slices.Delete(slices.Clone(members), i, i+1)
		if !members[i].unfinished() && len(others) > 0 && others[0].parked() && m.conditions[others[0].ID].AnyOutcome {
			return []*job{members[i], others[0]}
		}
		return members[i : i+1]
	}
	if i := slices.IndexFunc(members, func(j *job) bool { return j.ID == m.turn[sequence] }); i > 0 {
		return []*job{members[0], members[i]}
	}
	return members[:min(1, len(members))]
}

// behind reports whether another job is certainly ahead in the job's sequence.
func (m *orderModel) behind(v *view, j *job) bool {
	heads := m.heads(v, m.conditions[j.ID].Sequence)
	return len(heads) > 0 && !slices.Contains(heads, j)
}

// unmet reports whether a job of After has certainly not succeeded.
func (m *orderModel) unmet(v *view, j *job) bool {
	return slices.ContainsFunc(m.conditions[j.ID].After, func(id int64) bool {
		return !m.fulfils(v.job(id), j) && !m.succeeded[edge{j.ID, id}]
	})
}

// fulfils reports whether a job of After has the outcome for which j waits.
func (m *orderModel) fulfils(awaited, j *job) bool {
	if m.conditions[j.ID].AnyOutcome {
		return !awaited.unfinished()
	}
	return awaited.Status == rebase.StatusSucceeded
}

func (j *job) discarded() bool { return j.Status == "" || j.Status == rebase.StatusCancelled }

// doomed reports whether a job of After is cancelled or deleted.
func (m *orderModel) doomed(v *view, j *job) bool {
	return slices.ContainsFunc(m.conditions[j.ID].After, func(id int64) bool { return m.dooms(v.job(id), j) })
}

func (m *orderModel) dooms(awaited, j *job) bool {
	return awaited.discarded() && !m.fulfils(awaited, j)
}

// holds returns no reason for a job that must be cancelled, so the story waits for that.
func (m *orderModel) holds(_ *world, v *view, j *job) []rebase.Reason {
	c := m.conditions[j.ID]
	if !j.parked() || slices.ContainsFunc(c.After, func(id int64) bool { return m.dooms(v.job(id), j) && !m.succeeded[edge{j.ID, id}] }) {
		return nil
	}
	heads := m.heads(v, c.Sequence)
	uncertain := len(heads) > 1 && heads[0].unfinished()
	return slices.Concat(
		when(m.behind(v, j) || uncertain, rebase.ReasonSequence),
		when(slices.ContainsFunc(c.After, func(id int64) bool { return v.job(id).blocks() && !m.fulfils(v.job(id), j) }), rebase.ReasonAfter),
	)
}

func (m *orderModel) check(w *world, before, after *view) {
	for _, j := range after.jobs {
		c, was := m.conditions[j.ID], before.job(j.ID)
		started := slices.ContainsFunc(after.startedSince(before), func(r run) bool { return r.ID == j.ID })
		if !was.hasTurn() && (started || j.hasTurn()) {
			m.checkRelease(w, before, after, j)
		}
		if c.After != nil && was.parked() && j.discarded() && !started && !w.discarding && !m.doomed(before, j) && !m.doomed(after, j) {
			w.fail(after, "%v was cancelled without a cause", j)
		}
		if j.left && !was.left && !m.followed(before, after, j) {
			w.fail(after, "the dead letter %v has left its sequence, although no job with AnyOutcome follows it", j)
		}
		for _, id := range c.After {
			if m.fulfils(after.job(id), j) {
				m.succeeded[edge{j.ID, id}] = true
			}
		}
	}
	for _, j := range after.where((*job).hasTurn) {
		if m.behind(after, j) {
			w.fail(after, "%v and %v both have the turn", j, m.heads(after, m.conditions[j.ID].Sequence))
		}
		m.turn[m.conditions[j.ID].Sequence] = j.ID
	}
}

// followed reports whether a job with AnyOutcome was in the job's sequence during the step.
func (m *orderModel) followed(before, after *view, j *job) bool {
	return slices.ContainsFunc(slices.Concat(before.jobs, after.jobs), func(o *job) bool {
		c := m.conditions[o.ID]
		return o.ID != j.ID && o.unfinished() && c.AnyOutcome && c.Sequence == m.conditions[j.ID].Sequence
	})
}

// checkRelease requires that a job which has become due in this step has overtaken no job.
func (m *orderModel) checkRelease(w *world, before, after *view, j *job) {
	if m.unmet(after, j) {
		w.fail(after, "%v became due before all of %v had succeeded", j, m.conditions[j.ID].After)
	}
	sequence := m.conditions[j.ID].Sequence
	for _, other := range m.members(after, sequence) {
		if was := before.job(other.ID); other.ID < j.ID && m.turn[sequence] != j.ID && (was.hasPlace() || was.Status == "") {
			w.fail(after, "%v has overtaken %v", j, other)
		}
	}
}
