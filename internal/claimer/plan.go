package claimer

import (
	"slices"
	"time"

	"github.com/rebasejobs/rebase/internal/claimer/floor"
	"github.com/rebasejobs/rebase/internal/dispatch"
	"github.com/rebasejobs/rebase/internal/loop"
)

const (
	// pace is the time between the claims of a worker with a full buffer. With the load, the claims become larger, and not
	// more frequent.
	pace = 5 * time.Millisecond
	// fairPace is the same for a worker with several tasks: a single job of one task must not wait long for those of another.
	fairPace = 2 * time.Millisecond
	// claimGap is the time between claims that find few jobs. While they keep finding some, it grows to longClaimGap: fewer and
	// larger transactions leave more processor time to the sessions that enqueue.
	claimGap     = 2 * time.Millisecond
	longClaimGap = 10 * time.Millisecond
	// probeGap is the time between a busy claimer's queries for tasks with lanes.
	probeGap = 100 * time.Millisecond
	// longestPoll is the maximum time between polls.
	longestPoll = 30 * time.Second
	// longJob is the mean time of a handler from which no job is claimed ahead.
	longJob = 200 * time.Millisecond
	// aheadRows and aheadBytes limit the jobs that are claimed ahead.
	aheadRows  = 1000
	aheadBytes = 8 << 20
	// MaxUnsaved is the number of unrecorded results at which a worker stops claiming. Without this limit, a worker that
	// cannot record results would run the whole queue. A worker also stops claiming while it has no connection for results:
	// it could not renew leases, and other workers would take its jobs.
	MaxUnsaved = 10_000
)

// A plan describes the next claim or poll.
type plan struct {
	poll     bool // a poll, not a claim
	idle     bool // the worker holds no job
	draw     bool // draw a transaction id
	probe    bool // also query for tasks with lanes
	room     int  // maximum number of jobs
	free     int  // how many of them can start immediately
	tasks    []*task
	wants    []int
	named    bool  // a poll has named the tasks: claim from the heads of their lanes, not from their floors
	isolated *task // also claim an isolated job of this task
	resumed  bool  // only a limit has caused the claim, so the last poll still holds
	position int64 // of the poll, among the calls

	search      []*task // search for their lanes, in the round of the claim
	searchFirst bool    // or in a round before it
	survey      []*task // which also surveys these
}

// plan returns the next claim or poll. If p is nil, wait is the maximum time to wait for the alarm.
func (k *Claimer) plan(now time.Time) (p *plan, wait time.Duration, stop bool) {
	k.d.Lock()
	defer k.d.Unlock()
	a, c := &k.d.Alarm, &k.claims
	a.Full = false
	if k.d.StoppingLocked() {
		return nil, 0, true
	}
	if k.Reach.Results.Away() || k.d.UnsavedLocked() >= MaxUnsaved {
		a.Full = true
		return nil, longestPoll, false
	}
	if !a.CallAt.IsZero() && !now.Before(a.CallAt) {
		a.CallAt = time.Time{}
		k.called()
	}
	if k.resume(now); k.resumed && !k.sleep.locked {
		a.ClaimAt = time.Time{}
	}
	if !now.Before(a.ClaimAt) {
		if next := c.last.Add(c.claimGap); c.few && now.Before(next) && !k.resumed && !a.Urgent {
			return nil, k.waitUntil(next, now), false
		}
		p, wait = k.planClaim(now)
		return p, wait, false
	}
	if !now.Before(a.PollAt) && (k.Floors.InUse() || k.lanesResting() >= manyResting) {
		k.delayPoll(now)
	}
	switch {
	case !now.Before(a.PollAt):
		p, wait = k.planPoll(now)
	case k.resumed:
		p, wait = k.planClaim(now)
	default:
		wait = k.waitUntil(a.Next(), now)
	}
	return p, wait, false
}

// waitUntil returns the time until next, or until a rest ends before.
func (k *Claimer) waitUntil(next, now time.Time) time.Duration {
	return loop.Earlier(next, k.rested(now)).Sub(now)
}

// planPoll plans a poll of the tasks that have room and do not rest.
func (k *Claimer) planPoll(now time.Time) (p *plan, wait time.Duration) {
	a := &k.d.Alarm
	k.named = nil
	if p = k.wants(); p == nil && (k.sleep.locked || k.Once) { // a worker without free slots can answer others
		p = &plan{tasks: slices.Clone(k.tasks)}
		for _, t := range k.tasks {
			t.Skipped = false
		}
	}
	if p == nil {
		return nil, k.full(now)
	}
	for _, t := range k.tasks {
		t.unpolled = true
	}
	p.tasks, p.position = slices.DeleteFunc(p.tasks, (*task).rests), k.calls.Position()
	for _, t := range p.tasks {
		t.unpolled = false
	}
	p.poll, p.idle, p.draw = true, !k.d.BusyLocked() && k.d.BufferedLocked() == 0, k.sleep.locked && k.sleep.horizon == 0
	k.poll.began, k.poll.timed = now, k.sleep.locked && !a.PollAt.IsZero() && !k.resumed
	a.PollAt = loop.Never // from here on, an earlier time is that of the poll after this one
	return p, 0
}

// planClaim plans a claim, unless the worker has no room or its buffer is still well filled.
func (k *Claimer) planClaim(now time.Time) (p *plan, wait time.Duration) {
	a, c := &k.d.Alarm, &k.claims
	if p = k.wants(); p == nil && len(k.named) > 0 { // other tasks may have room
		k.named = nil
		p = k.wants()
	}
	if p == nil {
		return nil, k.full(now)
	}
	a.Low = (p.room + k.d.BufferedLocked()) / 2
	gap := pace
	if len(k.tasks) > 1 {
		gap = fairPace
	}
	if full := c.last.Add(gap); p.free <= 0 && now.Before(full) && k.d.BufferedLocked() > a.Low {
		return nil, full.Sub(now)
	}
	if p.resumed = now.Before(a.ClaimAt); !p.resumed {
		a.ClaimAt = loop.Never
	}
	k.poll.timed = k.poll.timed && p.named && !k.resumed
	a.Low, a.Urgent, k.resumed = 0, false, false
	k.poll.current, k.poll.blocked, c.last = false, false, now
	if p.probe = now.Sub(c.probed) > probeGap; p.probe {
		c.probed = now
	}
	k.planSearch(p, now)
	return p, 0
}

// delayPoll gives polls a small part of the time, because they read the entries that floors skip, and the lanes that rest. No
// job is claimed during a poll, so a poll also waits until claims have found nothing for as long as it takes.
func (k *Claimer) delayPoll(now time.Time) {
	a := &k.d.Alarm
	at := k.poll.began.Add(max(floor.Gap, loop.Pause(k.poll.took)))
	if quiet := k.claims.found.Add(k.poll.took); quiet.After(at) {
		at = quiet
	}
	if now.Before(at) {
		a.PollAt = at
	}
	if claim := now.Add(dispatch.QuickPoll); claim.Before(at) { // a later claim would interrupt the poll
		a.ClaimAt = earliest(a.ClaimAt, claim)
	}
}

// full prepares for the time in which no task has room, and returns how long that may last.
func (k *Claimer) full(now time.Time) (wait time.Duration) {
	k.d.Alarm.Full = true
	k.awake() // enqueues need not notify a worker without free slots
	return k.waitUntil(now.Add(longestPoll), now)
}

func earliest(a, b time.Time) time.Time {
	if b.Before(a) {
		return b
	}
	return a
}

// wants plans a claim for the tasks that have room, or returns nil.
func (k *Claimer) wants() *plan {
	if k.d.Alarm.All { // woken since the last poll
		k.named, k.d.Alarm.All = nil, false
	}
	p := &plan{free: k.d.FreeLocked(), named: len(k.named) > 0}
	isolatedDue := slices.ContainsFunc(k.tasks, (*task).isolatedDue)
	claimsAhead := !isolatedDue && !k.d.IsolatedLocked() && !slices.ContainsFunc(k.tasks, k.needsFreeSlot)
	ahead, gone := 0, 0
	order := slices.Clone(k.tasks)
	if p.named {
		order = slices.Clone(k.named)
	}
	slices.SortStableFunc(order, func(a, b *task) int { return int(min(max(a.turn-b.turn, -1), 1)) })
	now := time.Now()
	for _, t := range order {
		if k.aside.Resting(t.Name, now) || t.awaitsTokens() {
			continue
		}
		extra := 0
		if claimsAhead {
			extra = k.ahead(t)
		}
		if extra > 0 {
			left := k.leaving(t)
			extra, gone = extra+left, gone+left
		}
		want := t.RoomLocked() + extra
		t.Skipped = want <= 0
		if want > 0 {
			p.tasks, p.wants = append(p.tasks, t), append(p.wants, want)
		}
		ahead += extra
	}
	p.room = min(p.free+min(ahead, k.aheadCap()+gone), k.claims.most.Of(10*aheadRows))
	if p.room <= 0 || len(p.tasks) == 0 {
		return nil
	}
	if isolatedDue && !k.d.IsolatedLocked() && k.d.BufferedLocked() == 0 && p.free > 0 {
		if due := slices.DeleteFunc(slices.Clone(p.tasks), func(t *task) bool { return !t.isolatedDue() }); len(due) > 0 {
			p.isolated = due[k.isolatedTurn%len(due)]
		}
	}
	return p
}

func (t *task) isolatedDue() bool { return t.isolated && !t.rests() }

// ahead returns how many jobs of the task should wait in the buffer: as many as its slots can finish while the next claim is
// under way. It returns 0 if jobs are long or their time is unknown, and if the task has limits: waiting jobs would
// count as running.
func (k *Claimer) ahead(t *task) int {
	if t.Mean == 0 || t.Mean > longJob || t.LaneLimit > 0 || k.counts(t) || t.refused {
		return 0
	}
	flight := 2*k.claims.took + pace
	n := float64(min(t.Limit, k.d.Concurrency)) * float64(flight) / float64(t.Mean)
	if t.Bytes > 0 {
		n = min(n, aheadBytes/t.Bytes)
	}
	return int(min(n, float64(k.aheadCap())))
}

// leaving returns how many of the task's buffered jobs will have started when the reply to a claim arrives. Over a slow
// link these are most of them, and a claim that ignored this would fill only half of the room.
func (k *Claimer) leaving(t *task) int {
	rtt := k.session.RTT()
	if rtt <= pace {
		return 0
	}
	return int(min(float64(t.BufferedLocked()), float64(min(t.Limit, k.d.Concurrency))*float64(rtt)/float64(t.Mean)))
}

// aheadCap returns the maximum number of jobs to claim ahead. Over a slow link it grows with the time of a claim, because fewer and
// larger claims carry the same load. Near the server it does not: larger claims take longer, so it would grow with itself.
func (k *Claimer) aheadCap() int {
	if k.session.RTT() > pace {
		return int(min(aheadRows*(1+k.claims.took/pace), 4*aheadRows))
	}
	return 2 * aheadRows
}
