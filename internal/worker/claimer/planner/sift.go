package planner

import "time"

// If the database rejects a claim, the claimer repeats it in parts to find the jobs that are the reason. It takes the
// rooms for these parts from here, turns them into claims with ClaimOf, and reports each claim that was committed to
// Claimed.
//
// Guarantee 10 requires that only those jobs wait. Measured: with 95 rejected jobs, a sift without turns for the other
// tasks delays their jobs by up to 440 ms instead of 70.

// An Ask is the number of jobs of a task that a claim has asked for.
type Ask struct {
	Task string
	Jobs int
}

// Asks returns what the claim has asked for, in the order of the turns.
func (c *Claim) Asks() []Ask {
	asks := make([]Ask, len(c.room.tasks))
	for i, t := range c.room.tasks {
		asks[i] = Ask{Task: t.Name, Jobs: c.room.wants[i]}
	}
	return asks
}

// IsolatedRoom returns the room for the claim's isolated job alone, and its task. It returns nil if the claim has not
// asked for one.
func (c *Claim) IsolatedRoom() (r *Room, task string) {
	t := c.room.isolated
	if t == nil {
		return nil, ""
	}
	r = &Room{jobs: 1, free: 1, isolated: t}
	r.add(t, 1)
	return r, t.Name
}

// RoomOf returns the room for at most limit jobs of the tasks for which match returns true. It returns nil if there is
// none.
func (p *Planner) RoomOf(match func(task string) bool, limit int, now time.Time) *Room {
	all := p.room(now)
	if all == nil || p.d.StoppingLocked() {
		return nil
	}
	r := &Room{free: all.free, afterPoll: all.afterPoll}
	for i, t := range all.tasks {
		if match(t.Name) {
			r.add(t, all.wants[i])
			r.jobs += all.wants[i]
		}
	}
	r.jobs = min(r.jobs, all.jobs, limit)
	if r.jobs <= 0 {
		return nil
	}
	return r
}

// Jobs returns the maximum number of jobs.
func (r *Room) Jobs() int { return r.jobs }
