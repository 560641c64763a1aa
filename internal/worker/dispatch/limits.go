package dispatch

import (
	"maps"
	"slices"
	"time"
)

// Claims enforce the limits that hold over all workers. The dispatcher has two parts in this. It gives back jobs that
// were claimed before a limit began, and it reports the ends of jobs that count against a limit.

// longestHold is the time for which a worker itself gives back jobs after RateLimited, if it cannot record the hold.
const longestHold = 5 * time.Second

// limited is what the dispatcher knows about the limits of a task.
type limited struct {
	// holds has a time for some lanes; "" is the whole task. Jobs of claims that were sent before that time must not
	// begin.
	holds    map[string]time.Time
	swept    time.Time // when old holds were last deleted
	recalled time.Time // the same as a hold, for jobs that were claimed ahead
	freed    []string  // lanes in which a job that counted has ended
	crowded  bool      // such a job has ended while the worker had no other free slot
}

// hold gives back the buffered jobs of the lane of an attempt that has returned RateLimited.
func (d *Dispatcher) hold(a *Attempt, now time.Time) {
	t := a.task
	if t.holds == nil {
		t.holds = map[string]time.Time{}
	}
	if now.Sub(t.swept) > time.Second {
		t.swept = now
		maps.DeleteFunc(t.holds, func(_ string, until time.Time) bool { return now.Sub(until) > longestHold })
	}
	if until := now.Add(min(a.Outcome.Hold, longestHold)); until.After(t.holds[a.Lane]) {
		t.holds[a.Lane] = until
	}
	if t.buffered > 0 {
		inHeldLane := func(b *Attempt) bool { return a.Lane == "" || b.Lane == a.Lane }
		d.release(func(b *Attempt) bool { return b.task == t && inHeldLane(b) })
	}
}

// held reports whether a job must not begin, if its claim was sent at the given time.
func (t *Task) held(a *Attempt, sent time.Time) bool {
	if a.Ahead && t.recalled.After(sent) {
		return true
	}
	if len(t.holds) == 0 {
		return false
	}
	return t.holds[""].After(sent) || t.holds[a.Lane].After(sent)
}

// RecallLocked gives back the jobs of the task that were claimed ahead, also those of a claim that was sent before now.
func (d *Dispatcher) RecallLocked(t *Task, now time.Time) {
	t.recalled = now
	d.release(func(a *Attempt) bool { return a.task == t })
}

// counts reports whether the job may occupy a slot of a limit.
func (t *Task) counts(a *Attempt) bool {
	inLimitedLane := t.LaneLimit > 0 && a.Lane != ""
	return t.Counted || inLimitedLane
}

// free wakes the claimer if a settled job counted against a limit.
func (d *Dispatcher) free(a *Attempt) {
	if t := a.task; t.counts(a) {
		t.freed = append(t.freed, a.Lane)
		d.Alarm.Signal.Set()
	}
}

// TakeFreedLocked returns the lanes in which jobs that counted have ended since the last call.
func (t *Task) TakeFreedLocked() (lanes []string) {
	lanes = t.freed
	t.freed = nil
	return lanes
}

// offers returns the tasks in which the round frees a slot of a limit that this worker may not use: it is stopping, or
// other jobs compete for its own slots.
func (d *Dispatcher) offers(r *Round) (tasks []string) {
	for _, list := range [][]*Attempt{r.Plain, r.Others} {
		for _, a := range list {
			t := a.task
			groupFull := t.Group != "" && t.RoomLocked() <= 0
			mayNotRefill := t.crowded || groupFull || d.stopping || d.FreeLocked() <= 0
			if mayNotRefill && t.counts(a) && !slices.Contains(tasks, t.Name) {
				tasks = append(tasks, t.Name)
				t.crowded = false
			}
		}
	}
	return tasks
}
