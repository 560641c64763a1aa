package turns

import (
	"cmp"
	"slices"

	"github.com/rebasejobs/rebase/internal/worker/claimer/stop"
)

// A priority belongs to a task and a lane, so it needs no column and no statement. The lanes of a task that have the
// same priority form a tier with a queue of its own.
//
// A claim serves the highest priority in which jobs were seen. The lower ones wait for the next claim, which follows
// immediately. That claim leaves out the higher priorities if they had no more jobs, so a priority that cannot use a
// slot blocks no other. A statement claims its parts in order, so higher priorities in which no job was seen can go
// before in the same fetch. Measured: this halves the transactions of a backlog below three idle priorities.

// maxGuesses is the number of lanes with a higher priority that a part names although no job was seen in them.
const maxGuesses = 8

// Lanes are the lanes of a task that may have due jobs.
type Lanes struct {
	tiers  []*tier // the highest priority first
	base   *tier   // of the lanes that have no priority of their own
	byLane map[string]*tier
}

// A tier contains the lanes of a task that have the same priority.
type tier struct {
	laneQueue
	priority int
	declared []string // the lanes that LanePriorities names
}

func newLanes(priority int, ofLanes map[string]int) Lanes {
	l := Lanes{base: &tier{priority: priority}, byLane: map[string]*tier{}}
	l.tiers = []*tier{l.base}
	for lane, added := range ofLanes {
		i := slices.IndexFunc(l.tiers, func(t *tier) bool { return t.priority == priority+added })
		if i < 0 {
			i = len(l.tiers)
			l.tiers = append(l.tiers, &tier{priority: priority + added})
		}
		l.tiers[i].declared = append(l.tiers[i].declared, lane)
		l.byLane[lane] = l.tiers[i]
	}
	slices.SortFunc(l.tiers, func(a, b *tier) int { return cmp.Compare(b.priority, a.priority) })
	for _, t := range l.tiers {
		slices.Sort(t.declared)
	}
	return l
}

func (l *Lanes) tierOf(lane string) *tier {
	if t := l.byLane[lane]; t != nil {
		return t
	}
	return l.base
}

// Add puts the lanes that are not queued at the ends of their queues.
func (l *Lanes) Add(lanes ...string) {
	for _, lane := range lanes {
		l.tierOf(lane).add(lane)
	}
}

// AddServed is Add for a lane that has just had its turn.
func (l *Lanes) AddServed(lane string) { l.tierOf(lane).addServed(lane) }

// Has reports whether the lane is queued.
func (l *Lanes) Has(lane string) bool { return l.tierOf(lane).member[lane] }

// Len returns the number of lanes in which jobs were seen.
func (l *Lanes) Len() (n int) {
	for _, t := range l.tiers {
		n += t.len()
	}
	return n
}

// Clear removes all lanes.
func (l *Lanes) Clear() {
	for _, t := range l.tiers {
		t.clear()
	}
}

// Priority returns the highest priority of the lanes in which jobs were seen. If there are none, it returns that of the
// task.
func (l *Lanes) Priority() int {
	for _, t := range l.tiers {
		if t.len() > 0 {
			return t.priority
		}
	}
	return l.base.priority
}

// above returns some of the lanes that have a higher priority than a tier, and are not queued. A claim tries them in
// passing, so that an urgent job need not wait for a poll. Measured: it is claimed after 3 ms instead of 13.
func (l *Lanes) above(low *tier) (lanes []string) {
	for _, t := range l.tiers[:slices.Index(l.tiers, low)] {
		for _, lane := range t.declared {
			if !t.member[lane] && len(lanes) < maxGuesses {
				lanes = append(lanes, lane)
			}
		}
	}
	return lanes
}

// partsOf returns a part for each tier that may have due jobs, the highest priority first, and otherwise in the order
// of the turns.
func partsOf(requests []Request) (parts []Part) {
	for _, r := range requests {
		unlaned := r.Task.Lanes.tierOf("")
		for _, t := range r.Task.Lanes.tiers {
			guessed := t == unlaned && !r.isAlone()
			if guessed {
				t.guess()
			}
			if guessed || t.len() > 0 {
				parts = append(parts, Part{Request: r, Queued: t.len(), tier: t})
			}
		}
	}
	slices.SortStableFunc(parts, func(a, b Part) int { return cmp.Compare(b.tier.priority, a.tier.priority) })
	return parts
}

// below returns the parts with a lower priority than the given one. It omits those whose task or group has a higher
// part that fills their shared slots.
func below(parts []Part, priority int) (lower []Part) {
	var filling []Part
	for _, p := range parts {
		sharesSlots := func(o Part) bool {
			sameGroup := p.Group != "" && o.Group == p.Group
			return sameGroup || o.Task == p.Task
		}
		higher := p.tier.priority >= priority
		switch {
		case higher && p.Queued > 0 && p.LastStop == stop.NoRoom:
			filling = append(filling, p)
		case !higher && !slices.ContainsFunc(filling, sharesSlots):
			lower = append(lower, p)
		}
	}
	return lower
}

// highest returns the number of parts that one claim can serve in the order of their priorities.
func highest(parts []Part) int {
	served := levelEnd(parts, 0)
	for served < len(parts) && all(parts[:served], Part.guessedOnly) {
		end := levelEnd(parts, served)
		fits := func(p Part) bool {
			return all(parts[:served], func(o Part) bool { return p.joins(o) && o.Task != p.Task })
		}
		if !all(parts[served:end], fits) {
			break
		}
		served = end
	}
	return served
}

// guessedOnly reports whether no job was seen in the part's lanes.
func (p Part) guessedOnly() bool { return p.Queued == 0 }

// levelEnd returns the index of the first part after i that has a lower priority.
func levelEnd(parts []Part, i int) int {
	end := i
	for end < len(parts) && parts[end].tier.priority == parts[i].tier.priority {
		end++
	}
	return end
}

func all(parts []Part, match func(Part) bool) bool {
	return !slices.ContainsFunc(parts, func(p Part) bool { return !match(p) })
}
