package planner

// A rescue is a claim that found jobs only because a timer for lost wake-ups expired: the poll of a sleeping worker, or
// its recheck of a task that waits for a slot. Tests on a real database count them. No decision depends on them.

type rescues struct {
	count     int
	timedPoll bool           // only a timer has caused the last poll, and at most its own claim has followed
	rechecked map[*task]bool // only a timer has resumed these tasks
}

func (r *rescues) pollBegins(timed bool) { r.timedPoll = timed }

func (r *rescues) claimBegins(followsPoll bool) { r.timedPoll = r.timedPoll && followsPoll }

func (r *rescues) foundJobs() {
	if r.timedPoll {
		r.count++
	}
}

// recheck records that the timer of a task's blocked jobs has expired. If all slots are busy, it is no rescue: the next
// job that ends would have caused the same claim.
func (r *rescues) recheck(t *task, hasRoom bool) {
	if r.rechecked == nil {
		r.rechecked = map[*task]bool{}
	}
	r.rechecked[t] = hasRoom
}

// dropRecheck ends a recheck that has found no job to claim, or whose claim an event has also made due.
func (r *rescues) dropRecheck(t *task) { delete(r.rechecked, t) }

func (r *rescues) claimed(t *task, jobs int) {
	if r.rechecked[t] && jobs > 0 {
		r.count++
	}
	delete(r.rechecked, t)
}

// Rescues returns the number of rescues. A timer can also expire while the notification is on its way, so a single one
// proves no fault.
func (p *Planner) Rescues() int { return p.rescues.count }
