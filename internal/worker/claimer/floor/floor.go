// Package floor keeps claims away from index entries that PostgreSQL cannot remove.
//
// While a transaction holds an old snapshot, the index entries of finished jobs remain, and every claim that starts at
// the head of its lane reads all of them. A floor is a key in memory from which claims start instead.
//
// A floor is only a hint, because jobs can appear below it: a transaction commits late, a job is given back, or a lock
// is released. Therefore the head of the lane is checked, for a small part of the time. If there is a job below the
// floor, the next claim starts there. A lane whose head is cheap to check has no floor.
//
// Under an old snapshot, a job that commits more than 50 ms after its enqueue can therefore start late: by up to 1 s for
// each 100,000 jobs of its lane that have ended since the snapshot, and by at most 30 s. Stats uses no floors, because it
// must not miss a job.
//
// Measured: after 60,000 jobs under a snapshot, a drain without floors reads eight times the buffers, and takes 3.5
// times the CPU time.
package floor

import (
	"time"

	"github.com/rebasejobs/rebase/internal/schema"
)

// A Key is the position of a job in its lane.
type Key struct {
	At time.Time // run_at
	ID int64
}

var (
	// Lowest and Highest are outside of all keys.
	Lowest  = Key{At: schema.FirstTime}
	Highest = Key{At: schema.LastTime}
)

// Less reports whether k comes before o.
func (k Key) Less(o Key) bool {
	if k.At.Equal(o.At) {
		return k.ID < o.ID
	}
	return k.At.Before(o.At)
}

const (
	from     = 500 * time.Microsecond // a check that takes longer makes a floor
	until    = 250 * time.Microsecond // one that takes less removes it
	plainGap = 20 * time.Millisecond  // between the checks of a busy lane without a floor
	// longestPause is the maximum time between the checks of a busy lane. It equals the maximum time between polls.
	longestPause = 30 * time.Second

	// Gap is the shortest time between the checks of a lane with a floor.
	Gap = 5 * time.Millisecond
	// Lag is the distance of a floor from the clock. Transactions that commit in another order than they began insert
	// jobs a little below the newest key.
	Lag = 50 * time.Millisecond
)

// A Floor belongs to a lane. The zero value has no floor.
type Floor struct {
	set     bool
	key     Key   // the highest that was claimed; zero if unknown
	rows    int   // claimed since the last check
	claims  int64 // Lanes.claims at the last check
	checked time.Time
	costs   [2]time.Duration // of the last two checks, on the server
}

// cost returns the time that a check takes. The shorter of the last two counts, because the machine may have been busy.
func (f *Floor) cost() time.Duration { return min(f.costs[0], f.costs[1]) }

// pause returns the time between two checks of the given cost. Checks use a twentieth of the recorder's time: results
// wait for them, and every worker checks the same heads. Under an old snapshot, a check takes longer with each job that
// ends.
func pause(cost time.Duration) time.Duration { return min(20*cost, longestPause) }

// InUse reports whether the lane has a floor.
func (f *Floor) InUse() bool { return f.set }

// Start returns the key from which a claim starts.
func (f *Floor) Start() Key {
	if !f.set || f.key.At.IsZero() {
		return Lowest
	}
	return f.key
}

// Forget makes the next claim start at the head.
func (f *Floor) Forget() { f.key = Key{} }

// Advance records a claim of n jobs with the given highest key. A full claim shows how far the lane was emptied, even
// if that is below the old floor. Another claim only shows that nothing was left up to there. now is the database's
// clock. A floor above it, after the clock was set back, would hide every new job.
func (f *Floor) Advance(top Key, n int, full bool, now time.Time) {
	f.rows += n
	if lag := now.Add(-Lag); top.At.After(lag) {
		top = Key{At: lag}
	}
	moves := full || f.key.Less(top)
	if n > 0 && moves {
		f.key = top
	}
	if f.key.At.After(now) {
		f.Forget()
	}
}

// Due returns the time at which the lane's head must be checked. Zero means never.
func (f *Floor) Due() time.Time {
	switch {
	case f.rows == 0:
		return time.Time{}
	case f.set:
		return f.checked.Add(max(Gap, pause(f.cost())))
	case f.rows < 1000:
		return time.Time{}
	}
	return f.checked.Add(max(plainGap, pause(f.cost())))
}

// Check begins a check. It returns the key below which to search for a job, and whether that is a floor.
func (f *Floor) Check(now time.Time) (below Key, isFloor bool) {
	f.checked = now
	f.rows = 0
	if start := f.Start(); start != Lowest {
		return start, true
	}
	return Highest, false
}

// Checked ends a check, with the first job that was found. If it is below the floor, Checked lowers the floor and
// returns true.
func (f *Floor) Checked(found *Key, isFloor bool, cost time.Duration) (lower bool) {
	f.costs = [2]time.Duration{cost, f.costs[0]}
	switch {
	case cost > from:
		f.set = true
	case cost < until && found == nil && isFloor:
		f.set = false
	}
	if !isFloor || found == nil || !found.Less(f.key) {
		return false
	}
	f.key = *found
	return true
}
