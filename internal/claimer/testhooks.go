package claimer

import (
	"slices"
	"time"

	"github.com/rebasejobs/rebase/internal/claimer/claimsql"
	"github.com/rebasejobs/rebase/internal/dispatch"
	"github.com/rebasejobs/rebase/internal/loop"
	"github.com/rebasejobs/rebase/internal/schema"
)

// The functions of this file are for tests that take each step themselves, instead of waiting for the loops of a worker.

// ClaimSome claims at most n jobs of the task, and perhaps an isolated one, as one round.
func (k *Claimer) ClaimSome(name string, n int, ahead, isolated bool) error {
	t := k.byName[name]
	p := &plan{probe: true, room: n, free: n, tasks: []*task{t}, wants: []int{n}}
	t.resting = restingLanes{}
	if t.until = (time.Time{}); k.searches(t) {
		p.search, p.survey = p.tasks, p.tasks
		if err := k.searchFirst(p); err != nil {
			return err
		}
	}
	if isolated {
		p.isolated = t
	}
	if ahead {
		p.free = 0
	}
	return k.claim(p)
}

// PollAndClaim polls, and claims at most n jobs of the task if the poll has found one.
func (k *Claimer) PollAndClaim(name string, n int) error {
	p := &plan{room: n, free: n, tasks: []*task{k.byName[name]}, wants: []int{n}}
	k.d.Alarm.ClaimAt, p.tasks[0].until, p.tasks[0].resting = loop.Never, time.Time{}, restingLanes{}
	if err := k.pollLanes(p); err != nil {
		return err
	}
	if p.tasks = slices.Clone(k.named); len(p.tasks) == 0 {
		return nil
	}
	p.named = true
	return k.claim(p)
}

// ClaimUnheard commits a claim of at most n jobs, as if its reply were lost.
func (k *Claimer) ClaimUnheard(name string, n int) error {
	p := &plan{room: n, free: n, tasks: []*task{k.byName[name]}, wants: []int{n}}
	batches, statements := k.statements(k.variant(), p)
	if err := k.round(statements...); err != nil {
		return err
	}
	batches[0].claim.Attempts = nil
	k.Lost(time.Now(), []*dispatch.Claim{batches[0].claim})
	return nil
}

// Sleeping reports whether the worker holds its locks, and whether it also knows that no transaction from before them is open and
// has nothing to do. next is the time until the next claim or poll, or 0 during one.
func (k *Claimer) Sleeping() (locked, asleep bool, next time.Duration) {
	k.d.Lock()
	defer k.d.Unlock()
	a := &k.d.Alarm
	if a.PollAt != loop.Never && !k.resumed {
		next = max(time.Until(a.Next()), 0)
	}
	return k.sleep.locked, k.sleep.locked && k.sleep.proven && !a.Full && k.d.RunningLocked() == 0 && next > 0, next
}

// Rescues returns the number of claims that found jobs only because the fallback poll or a recheck was due. A timer can also expire
// while the notification is on its way, so a single rescue proves no fault.
func (k *Claimer) Rescues() int {
	k.d.Lock()
	defer k.d.Unlock()
	return k.rescues
}

// Statements are the statements of this package for the newest schema, by their names, for tests of their plans.
var Statements = StatementsFor(&schema.Features{Replacements: true, Limits: true, Details: true, Conditions: true, DueIndex: true, LaneRates: true})

// StatementsFor returns the statements that a worker sends to a schema with these features.
func StatementsFor(f *schema.Features) map[string]string {
	v := claimsql.Variant{Options: optionsOf(f)}
	v.LaneRates = f.LaneRates
	all := map[string]string{"openSQL": claimsql.Open}
	if f.LaneRates {
		all["sweepBucketsSQL"] = claimsql.Sweep
	}
	for name, q := range map[string]*claimsql.Query{
		"claimSQL": claimsql.Claim, "claimCountedSQL": claimsql.ClaimCounted, "claimIsolatedSQL": claimsql.ClaimIsolated,
		"probeSQL": claimsql.Probe, "recentSQL": claimsql.Recent, "surveySQL": claimsql.Survey, "pollSQL": claimsql.Poll, "headSQL": claimsql.Head,
	} {
		all[name] = v.Statement(q).SQL
	}
	return all
}
