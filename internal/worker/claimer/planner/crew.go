package planner

import "time"

// One read of the table is enough for a new job, so the workers with the same tasks take shifts. They agree on the
// shifts without a message: package listener gives them the same list of members, and the server's clock.
//
// A shift only postpones a worker's read, and never replaces it. So a wrong list or clock can delay a job, but cannot
// hide it.
//
// Measured: without shifts, three workers cost the server 2.2 times the CPU time, and sixteen need 16 round trips
// instead of 1.4.

const (
	// Beat is the time between the skims of a crew while enqueues do not notify.
	Beat = 22 * time.Millisecond
	// Shift is the time for which one worker reads for its crew. A longer shift gathers more results into one round,
	// but jobs wait almost twice as long if the worker has died.
	Shift = 11 * Beat
)

// A Crew is a worker's place among the listening workers with the same tasks. In the zero value, the worker is always
// on shift.
type Crew struct {
	Size, Rank    int
	Server, Local time.Time // the same moment, by the two clocks
}

// into returns how far t is into a period of the server's clock.
func (c Crew) into(period time.Duration, t time.Time) time.Duration {
	if c.Size > 0 {
		t = c.Server.Add(t.Sub(c.Local))
	}
	return time.Duration(t.UnixNano()) % period
}

// end returns the end of the period that contains t.
func (c Crew) end(period time.Duration, t time.Time) time.Time {
	return t.Add(period - c.into(period, t))
}

// shift returns the first moment from t on at which the worker is on shift.
func (c Crew) shift(t time.Time) time.Time {
	cycle := Shift * time.Duration(max(c.Size, 1))
	since := c.into(cycle, t.Add(-Shift*time.Duration(c.Rank)))
	if since < Shift {
		return t
	}
	return t.Add(cycle - since)
}

// lateInShift returns the moment at which the worker's next shift is nearly over.
func (c Crew) lateInShift(t time.Time) time.Time { return c.end(Shift, c.shift(t)).Add(-2 * Beat) }

func (c Crew) onShift(t time.Time) bool { return c.shift(t).Equal(t) }
