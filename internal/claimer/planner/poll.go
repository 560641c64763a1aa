package planner

import (
	"time"

	"github.com/rebasejobs/rebase/internal/claimer/sleep"
	"github.com/rebasejobs/rebase/internal/claimer/throttle"
	"github.com/rebasejobs/rebase/internal/loop"
)

// A poll follows a claim that found no job, and determines how long the claimer waits. It counts only if no claim became due while it
// was under way: it may have passed the task of that job.

const (
	// slowPollGap is the shortest time between slow polls.
	slowPollGap = 5 * time.Millisecond
	// manyThrottled is the number of throttled lanes from which polls are slow, because each poll reads all of these lanes.
	manyThrottled = 100
	// dueMargin is added to the time until a job is due, so that the claim does not come too early.
	dueMargin = time.Millisecond / 2
)

// polls is what the planner knows about the last poll.
type polls struct {
	began      time.Time
	took       time.Duration
	nextJob    time.Time     // when the next job is due, or loop.Never
	conclusive bool          // it began when the worker held no job, and no claim has begun since
	blocked    bool          // it has found due jobs that the claim after it could not take
	recheck    time.Duration // between polls that find such jobs
}

func (s *polls) claimBegins() {
	s.conclusive = false
	s.blocked = false
}

// pollsAreSlow reports whether a poll reads entries that claims skip: those below floors, or the lanes that are throttled.
func (p *Planner) pollsAreSlow() bool {
	return p.Worker.UsesFloors() || p.throttledLanes() >= manyThrottled
}

// delayPoll gives slow polls a small part of the time. No job is claimed during a poll, so a poll also waits until claims have found
// nothing for as long as it takes.
func (p *Planner) delayPoll(now time.Time) {
	affordable := p.polls.began.Add(max(slowPollGap, loop.Pause(p.polls.took)))
	quiet := p.pace.found.Add(p.polls.took)
	at := loop.Max(affordable, quiet)
	if now.Before(at) {
		p.alarm.PostponePoll(at)
	}
	if claim := now.Add(sleep.QuickPoll); claim.Before(at) { // a later claim would interrupt the poll
		p.alarm.ClaimBy(claim)
	}
}

// planPoll plans a poll of the tasks that have room and are not throttled.
func (p *Planner) planPoll(now time.Time) Step {
	p.named = nil
	tasks := p.tasks
	if r := p.room(now); r != nil {
		tasks = r.tasks
	} else if p.sleep.Asleep() || p.Once { // a worker without free slots can still send acks
		for _, t := range tasks {
			t.Skipped = false
		}
	} else {
		return p.full(now)
	}
	return p.pollOf(selected(tasks, func(t *task) bool { return !t.throttled() }), now)
}

// pollOf begins a poll of the tasks.
func (p *Planner) pollOf(tasks []*task, now time.Time) *Poll {
	poll := &Poll{
		Reads:      Reads{Probes: probesOf(tasks), Found: newFindings()},
		FirstPage:  true,
		Draw:       p.sleep.NeedsHorizon(),
		tasks:      tasks,
		holdsNoJob: !p.d.BusyLocked() && p.d.BufferedLocked() == 0,
		position:   p.wakeups.Position(),
	}
	for _, t := range p.tasks {
		t.search.PollBegins(false)
	}
	for _, t := range tasks {
		t.search.PollBegins(true)
		poll.Surveys = append(poll.Surveys, Survey{Task: t.Name, Unlaned: true})
	}
	p.polls.began = now
	p.rescues.pollBegins(p.sleep.Asleep() && p.alarm.PollIsTimed() && !p.resumed)
	p.alarm.PollBegins()
	return poll
}

// Polled takes the result of a page of a poll.
func (p *Planner) Polled(poll *Poll, now time.Time) {
	found := &poll.Found
	if poll.FirstPage {
		p.learnTraits(&poll.Reads)
	}
	woken := p.alarm.ClaimDue(now)
	if !woken && len(found.After) > 0 {
		p.sequel = poll.nextPage()
		return
	}
	for _, t := range poll.tasks {
		learnLanes(t, found)
	}
	p.polls.took = now.Sub(found.Sent)
	if woken {
		return
	}

	p.polls.conclusive = poll.holdsNoJob
	p.polls.nextJob = loop.Never
	if found.Next > 0 {
		p.polls.nextJob = now.Add(found.Next + dueMargin)
	}
	p.search.Polled()
	for _, t := range poll.tasks {
		t.search.Polled()
	}
	p.sleep.NoteTransactions(found.Oldest, found.Drawn)
	p.named = selected(poll.tasks, func(t *task) bool { return len(found.Lanes[t.Name]) > 0 || t.traits.Isolated })
	if len(p.named) > 0 {
		p.pace.jobsAreDue()
		p.alarm.ClaimNow()
		return
	}
	p.polls.blocked = false
	p.polls.recheck = 0
	p.idle(now)
	p.acknowledge(poll, now)
}

// nextPage returns the poll that continues the incomplete surveys. It adds to the same findings.
func (poll *Poll) nextPage() *Poll {
	next := &Poll{Reads: Reads{Found: poll.Found}, tasks: poll.tasks, holdsNoJob: poll.holdsNoJob, position: poll.position}
	next.Found.After = map[string]string{}
	for _, s := range poll.Surveys {
		if after := poll.Found.After[s.Task]; after != "" {
			next.Surveys = append(next.Surveys, Survey{Task: s.Task, After: after})
		}
	}
	return next
}

// idle plans the next claim and the next poll if there is no job to claim.
func (p *Planner) idle(now time.Time) {
	p.d.Changed.Set() // RunOnce may be done
	p.alarm.ClaimBy(loop.Min(p.polls.nextJob, p.Rejected.Next(now)))
	p.alarm.PollBy(now.Add(p.sleep.Idle(p.listening(), now)))
}

// idleWhileBlocked is idle for due jobs that another session has locked, or whose lanes are at their limit.
func (p *Planner) idleWhileBlocked(now time.Time) {
	p.polls.blocked = true
	p.polls.recheck = min(max(2*p.polls.recheck, throttle.FirstRecheck), throttle.LastRecheck)
	p.alarm.PollBy(now.Add(p.polls.recheck))
	p.idle(now)
}

// acknowledge plans the acks of a poll that has found no due job.
func (p *Planner) acknowledge(poll *Poll, now time.Time) {
	for _, t := range poll.tasks { // this worker may have no free slot when a lane has tokens again
		if t.throttle.Lanes.Len() > 0 {
			poll.Found.DueIn(t.throttle.Lanes.Next().Sub(now))
		}
	}
	if texts := p.wakeups.Polled(poll.position, namesOf(poll.tasks), p.Worker.Fleet(), poll.Found.Next); len(texts) > 0 {
		p.sequel = Ack{Texts: texts}
	}
	p.checkAcks()
}
