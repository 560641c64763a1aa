package planner

import (
	"slices"
	"time"

	"github.com/rebasejobs/rebase/internal/worker/claimer/search"
	"github.com/rebasejobs/rebase/internal/worker/claimer/turns"
)

// A claim is planned in two stages: first its room, and then, after a search if it needs one, its batches. The alarm is reset in the
// first stage, so an event that arrives during the claim makes another one due.

// planClaim plans a claim, unless the worker has no room or its buffer is still well filled.
func (p *Planner) planClaim(now time.Time) Step {
	r := p.room(now)
	if r == nil && p.agenda.hasNames() { // other tasks may have room
		p.agenda.widen()
		r = p.room(now)
	}
	if r == nil {
		return p.noRoom(now)
	}
	buffered := p.d.BufferedLocked()
	low := (r.jobs + buffered) / 2
	wellFilled := r.free <= 0 && buffered > low
	if at := p.pace.refillAt(len(p.tasks)); wellFilled && now.Before(at) {
		p.alarm.AwaitBuffer(low)
		return p.wait(at)
	}

	r.forLimit = !p.alarm.ClaimDue(now)
	p.alarm.ClaimBegins(now)
	p.rescues.claimBegins(r.named && !p.agenda.limitEnded)
	p.agenda.claimBegins()
	p.polls.claimBegins()
	p.pace.sent = now
	return p.searchOrClaim(r, now)
}

// searchOrClaim returns the claim with its searches, or the search that must come before it.
func (p *Planner) searchOrClaim(r *Room, now time.Time) Step {
	c := search.Claim{ForLimit: r.forLimit, Competes: !p.sleep.Asleep() || p.ranked}
	for _, t := range r.tasks {
		if !r.named && p.searchesFor(t, r) {
			c.Tasks = append(c.Tasks, &t.search)
		}
	}
	plan := p.search.Plan(c, now)
	if plan.First {
		return &Search{Reads: p.readsOf(plan), room: r}
	}
	return p.probingClaim(r, p.readsOf(plan), now)
}

// searchesFor reports whether a claim needs a search for the task. If priorities compete, even a task without known lanes needs one: a
// lower priority would get the slot before a probe has found the task's first lane.
func (p *Planner) searchesFor(t *task, r *Room) bool {
	competes := len(r.tasks) > 1 || len(t.LanePriorities) > 0
	if p.ranked && competes {
		return !t.throttled()
	}
	return p.searches(t)
}

// readsOf returns the statements of a plan. A task without limits needs no search for its jobs without a lane, because each claim
// asks for those.
func (p *Planner) readsOf(plan search.Plan) Reads {
	reads := Reads{Found: newFindings()}
	for _, s := range plan.Recent {
		reads.Recent = append(reads.Recent, Recent{Task: s.Name, Unlaned: p.counts(p.byName[s.Name]), Since: s.LastSearch()})
	}
	for _, s := range plan.Survey {
		reads.Surveys = append(reads.Surveys, Survey{Task: s.Name, Unlaned: p.counts(p.byName[s.Name]), After: s.SurveyAfter()})
	}
	return reads
}

// Searched takes the result of a search. Its claim is the next step.
func (p *Planner) Searched(s *Search, now time.Time) {
	p.learnRecent(&s.Reads)
	p.endSurveys(s, now)
	p.sequel = p.probingClaim(s.room, Reads{Found: newFindings()}, now)
}

func (p *Planner) endSurveys(s *Search, now time.Time) {
	took := now.Sub(s.Found.Sent) - p.Worker.RTT()
	for _, survey := range s.Surveys {
		p.byName[survey.Task].search.Surveyed(s.Found.After[survey.Task], took, now)
	}
}

// probingClaim returns a claim with the given reads. It adds a probe if one is due.
func (p *Planner) probingClaim(r *Room, reads Reads, now time.Time) *Claim {
	if p.search.TakeProbe(now) {
		reads.Probes = probesOf(r.tasks)
	}
	c := p.ClaimOf(r)
	c.Reads = reads
	return c
}

func probesOf(tasks []*task) []Probe {
	probes := make([]Probe, len(tasks))
	for i, t := range tasks {
		probes[i] = Probe{Task: t.Name, Laned: t.traits.Laned, Except: t.throttle.Lanes.Isolated()}
	}
	return probes
}

// ClaimOf returns a claim without reads that fills the room.
func (p *Planner) ClaimOf(r *Room) *Claim {
	if slices.ContainsFunc(r.tasks, p.needsFreeSlot) { // a search may have found its jobs since the room was measured
		r.jobs = min(r.jobs, r.free)
	}
	c := &Claim{FromHeads: r.named, room: r}
	room := turns.Room{Jobs: r.jobs, Free: r.free, Named: r.named}
	if r.isolated != nil {
		c.Batches = append(c.Batches, turns.IsolatedBatch(&r.isolated.turns))
		room.Jobs--
	}
	var requests []turns.Request
	for i, t := range r.tasks {
		want := r.wants[i]
		if r.isolated != nil && t.SharesSlotsWith(r.isolated.Task) {
			want--
		}
		if want > 0 && !t.throttled() {
			counted := p.counts(t)
			requests = append(requests, turns.Request{
				Task: &t.turns, Want: want, Group: r.limitingGroup(t, want), Counted: counted, Unlimited: !counted, LastStop: t.throttle.LastStop(),
			})
		}
	}
	c.division = p.order.Divide(requests, room)
	r.jobs -= room.Jobs - c.division.Jobs
	c.Batches = append(c.Batches, c.division.Batches...)
	return c
}
