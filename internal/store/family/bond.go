package family

import (
	"slices"
	"time"
)

// The stored steps of a parent show whether it still needs a child that has failed or was cancelled. These rules
// predict rebase.reset_tries and rebase.forget_steps.

// A bond is the relation of such a child to its parent.
type bond int

const (
	unknown   bond = iota // the job is not such a child, or its parent's steps were not read
	needed                // the parent reads the child's next outcome, after its own retry if it has ended
	kept                  // the parent must first forget the failure
	continued             // the parent reads no further outcome
)

// A journal is the part of a parent's steps that concerns its children.
type journal struct {
	starts   map[int64]entry // by child; a step whose value is another number is harmless
	failures map[int64]entry
	passed   map[int64]entry // the latest Select with the child, if another event has ended it
	acts     []entry         // the oldest first
}

// An entry is a row of rebase.steps.
type entry struct {
	kind, name string
	at         time.Time
	kept       bool
}

func newJournal() *journal {
	return &journal{starts: map[int64]entry{}, failures: map[int64]entry{}, passed: map[int64]entry{}}
}

// judge sets the bonds of the parent's children.
func (p *job) judge(log *journal) {
	awaits := map[string]bool{} // before migration 30, the outcome of a child is an act, although it has no effect
	var lastStart, lastAct, lastEffect time.Time
	for _, start := range log.starts {
		awaits["result of "+start.name] = true
	}
	for _, child := range p.children {
		if start, ok := log.starts[child.id]; ok && start.at.After(lastStart) {
			lastStart = start.at
		}
	}
	for _, act := range log.acts {
		if act.kind == "try" {
			continue
		}
		lastAct = act.at
		if !awaits[act.name] {
			lastEffect = act.at
		}
	}
	for _, child := range p.children {
		failure, received := log.failures[child.id] // it stays if an operator has retried the child alone
		if !child.started || !child.broken() && !received {
			continue
		}
		_, known := log.starts[child.id] // Continue and Replace delete the steps
		race, lost := log.passed[child.id]
		stays := failure.kept || !lastAct.Before(failure.at)
		reacted := failure.kept || !lastEffect.Before(failure.at)
		switch {
		case !known, !received && lost && lastEffect.After(race.at):
			child.bond = continued
		case !received, p.broken() && !stays:
			child.bond = needed
		case lastStart.After(failure.at): // if the parent forgot a Start, it would start that child twice
			child.bond = continued
		case p.status == failed, p.status != cancelled && !reacted:
			child.bond = kept
		default:
			child.bond = continued
		}
	}
	p.kept = p.keptIn(log, awaits)
}

// keptIn returns the steps that the parent must forget, or nil.
func (p *job) keptIn(log *journal, awaits map[string]bool) *Kept {
	k := &Kept{Parent: p.id}
	var failures []entry
	for _, child := range p.children {
		if child.bond == kept {
			k.Children = append(k.Children, child.id)
			failures = append(failures, log.failures[child.id])
		}
	}
	if len(failures) == 0 {
		return nil
	}
	slices.Sort(k.Children)
	slices.SortFunc(failures, byTime)
	named := map[string]bool{"": true} // a wait for children has no name
	for _, e := range slices.SortedStableFunc(slices.Values(slices.Concat(failures, log.acts)), byTime) {
		if named[e.name] || e.at.Before(failures[0].at) {
			continue
		}
		named[e.name] = true
		k.Wakes = k.Wakes || e.kind == "wait" && !p.broken()
		k.Steps = append(k.Steps, e.name)
		if !awaits[e.name] {
			k.Reactions = append(k.Reactions, e.name)
			k.Waits = k.Waits || e.kind == "wait"
		}
	}
	return k
}

func byTime(x, y entry) int { return x.at.Compare(y.at) }
