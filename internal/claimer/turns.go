package claimer

import (
	"slices"
	"time"

	"github.com/rebasejobs/rebase/internal/claimer/claimsql"
	"github.com/rebasejobs/rebase/internal/claimer/floor"
	"github.com/rebasejobs/rebase/internal/pg"
)

// The room of a claim is divided among the tasks, and the task that has waited longest comes first. The room of a task is divided
// among the lanes in its line. Therefore neither a task nor a lane with many jobs delays the others.
//
// One statement serves all tasks without limits. A task with limits has a counted claim of its own, if its line is not empty.

const (
	// maxCounted is the number of counted claims in a round. With more, each would bring too few jobs for its cost.
	maxCounted = 4
	// spareLanes is the number of lanes that a claim names in addition to those it has room for: other workers may have emptied some.
	spareLanes = 100
)

// A part is what a claim asks of one task.
type part struct {
	*task
	want   int // jobs
	share  int // jobs of each lane
	lanes  []string
	inLine int // how many of the lanes are the front of the line
}

// statements returns the statements of a plan, and the batches that they fill.
func (k *Claimer) statements(v claimsql.Variant, p *plan) (batches []*batch, statements []pg.Statement) {
	k.d.Lock()
	defer k.d.Unlock()
	if slices.ContainsFunc(p.tasks, k.needsFreeSlot) { // a search has found its jobs since the plan was made
		p.room = min(p.room, p.free)
	}
	room := p.room
	if p.isolated != nil {
		b := &batch{isolated: true, counted: true, wanted: 1, parts: []part{{task: p.isolated, want: 1}}}
		batches, statements = append(batches, b), k.countedClaim(v, b, claimsql.ClaimIsolated)
		room--
	}
	groups := k.groups(p)
	for i, b := range groups {
		if b.wanted = min(roomOf(groups, i, room, p.named), b.wanted); b.wanted <= 0 {
			continue
		}
		room, b.ahead = room-b.wanted, b.wanted > p.free
		batches = append(batches, b)
		if lanes := k.chooseLanes(b, p.named); b.counted {
			statements = append(statements, k.countedClaim(v, b, claimsql.ClaimCounted, lanes...)...)
		} else {
			statements = append(statements, k.plainClaim(v, b, lanes))
		}
	}
	return batches, statements
}

// roomOf returns the share of batch i in the room that is left. If the tasks without limits had no more jobs at their last claim, their
// batch asks only for one. With an equal share, it would halve each counted claim.
func roomOf(groups []*batch, i, room int, named bool) int {
	idle := func(b *batch) bool {
		return len(groups) > 1 && !named && !b.counted && !slices.ContainsFunc(b.parts, func(t part) bool { return t.stop != claimsql.NoJob || t.line.len() > 0 })
	}
	shares := len(groups) - i
	switch {
	case idle(groups[i]):
		return min(room, 1)
	case room > 1 && slices.ContainsFunc(groups[i:], idle):
		room, shares = room-1, shares-1
	}
	return (room + shares - 1) / shares
}

// groups returns the batches in the order of their turns. The batch of the tasks without limits has the turn of its first task.
func (k *Claimer) groups(p *plan) (all []*batch) {
	plain, counted := &batch{}, 0
	for i, t := range p.tasks {
		b := plain
		switch {
		case t.rests():
			continue
		case !k.counts(t):
			t.line.guess()
		case t.line.len() == 0 || counted == maxCounted:
			continue
		default:
			b = &batch{counted: true}
			counted++
		}
		if len(b.parts) == 0 {
			all = append(all, b)
		}
		b.parts, b.wanted = append(b.parts, part{task: t, want: p.wants[i]}), b.wanted+p.wants[i]
	}
	return all
}

// chooseLanes chooses the lanes of each part. It returns their names and floors, as arguments of the statement. The jobs that a poll has
// found may be below the floors, so its claim starts from the heads.
func (k *Claimer) chooseLanes(b *batch, fromHeads bool) []any {
	var names []string
	var ats []time.Time
	var ids []int64
	left := b.wanted + spareLanes
	for i := range b.parts {
		t := &b.parts[i]
		t.want = min(t.want, b.wanted)
		t.share, t.lanes = max(t.want/max(t.line.len(), 1), 1), t.line.front(min(left, t.want+spareLanes))
		t.inLine, left = len(t.lanes), left-len(t.lanes)+1
		if t.stop == claimsql.NoLock && !slices.Contains(t.lanes, "") {
			t.lanes = append(t.lanes, "") // it may need no lock, and the line does not move while a frozen worker holds that
		}
		for _, name := range t.lanes {
			from := floor.Lowest
			if !fromHeads {
				from = k.Floors.Start(floor.Lane{Task: t.Name, Name: name})
			}
			names, ats, ids = append(names, name), append(ats, from.At), append(ids, from.ID)
		}
	}
	return []any{names, ats, ids}
}

func (k *Claimer) plainClaim(v claimsql.Variant, b *batch, lanes []any) pg.Statement {
	var tasks []string
	var firsts, lasts, wants, shares []int32
	var n int32
	for _, t := range b.parts {
		tasks, wants, shares = append(tasks, t.Name), append(wants, int32(t.want)), append(shares, int32(t.share))
		firsts = append(firsts, n+1)
		n += int32(len(t.lanes))
		lasts = append(lasts, n)
	}
	return k.statement(v, b, claimsql.Claim, append(lanes, b.wanted, tasks, firsts, lasts, wants, shares)...)
}

func (k *Claimer) countedClaim(v claimsql.Variant, b *batch, q *claimsql.Query, lanes ...any) []pg.Statement {
	t, rate := b.parts[0], 0.0
	v.LaneRates = k.Features().LaneRates // an operator may have set a rate of which the worker does not know yet
	if v.Limits {
		rate = t.Rate
	}
	args := append([]any{t.Name, b.wanted, max(t.line.len(), 1), t.LaneLimit, rate, t.Burst, t.LaneRate, t.LaneBurst}, lanes...)
	return []pg.Statement{{SQL: claimsql.Lock, Args: []any{t.Name}}, k.statement(v, b, q, args...)}
}
