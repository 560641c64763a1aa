// Package cron parses cron expressions with five fields and computes their slots.
//
// A slot is a whole minute of UTC at which a schedule is due in its time zone. The rules are those of Debian's cron,
// including those for clock changes:
//
//   - If the minute or the hour begins with *, the expression follows the wall clock: every minute whose
//     wall time matches is a slot. In a repeated hour, there are two slots for a wall time.
//   - Other expressions have fixed times of day, and each time fires once a day. In a repeated hour, it
//     fires only in the first pass. If the clock skips the time, it fires at the first minute after the
//     skip, together with all other skipped times. If the clock skips more than three hours, the skipped
//     times do not fire.
//   - If the day of month or the day of week begins with *, both must match. Otherwise, one of them is
//     sufficient.
//
// The package has no clock, no state and no goroutines. Next and Prev do not allocate. They stop searching after 400
// years, when the calendar repeats.
package cron

import "time"

// The package counts in minutes. An instant is the number of minutes of UTC since 1970, and a wall time is counted as
// if the wall clock showed UTC. Within a period of constant offset, the wall time is the instant plus the offset.
// Therefore the package never has to convert a wall time that may not exist.
const (
	day  = 24 * 60
	week = 7 * day
	span = 146_097 * day // 400 years

	// Slots are in the years 1 to 9999, which RFC 3339 can represent. The first minute of the year 1 is not a slot,
	// because it is the zero time.
	minMinute = -719_162*day + 1
	maxMinute = 2_932_897*day - 1
)

// An Expr is a parsed expression. It never changes, and is safe for concurrent use.
type Expr struct {
	// Bit n of a mask is set if the value n matches. Sunday is only 0.
	minute, hour, dom, month, dow uint64

	bothDays bool // day of month and day of week must both match
	fixed    bool // neither minute nor hour begins with *
}

// Next returns the first slot after the given instant, in UTC. It returns the zero time if there is none within 400
// years, or none before the year 10000.
//
// Next panics if loc is nil, like time.Time.In. If a zone could not be loaded, the schedule must not silently use UTC.
func (e *Expr) Next(after time.Time, loc *time.Location) time.Time {
	m := max(floorDiv(after.Unix(), 60)+1, minMinute)
	last := min(m+span, maxMinute)
	for m <= last {
		p := periodAt(loc, m)
		if at, ok := e.first(p, m); ok && at <= last {
			return instant(at)
		}
		if p.to > last {
			break
		}
		// Skip the time without slots. No offset reaches a week, so the wall times of all later slots are after p.to -
		// week. The search must begin there and not where first ended, because the clock may be set back at the end of
		// p.
		w, ok := e.wallFrom(p.to - week)
		if !ok {
			break
		}
		m = max(p.to, w-week)
	}
	return time.Time{}
}

// Prev returns the last slot at or before the given instant, in UTC. It returns the zero time if there is none within
// 400 years, or none after the year 0. It panics if loc is nil.
func (e *Expr) Prev(until time.Time, loc *time.Location) time.Time {
	m := min(floorDiv(until.Unix(), 60), maxMinute)
	first := max(m-span, minMinute)
	for m >= first {
		p := periodAt(loc, m)
		if at, ok := e.last(p, m); ok && at >= first {
			return instant(at)
		}
		// Skip the time without slots, as in Next.
		m = p.from - 1
		w, ok := e.wallTo(m + week)
		if !ok {
			break
		}
		m = min(m, w+week)
	}
	return time.Time{}
}

// Count returns the number of slots after the first instant and not after the second, up to limit. last is the latest
// of these slots, even if the count has reached the limit, or the zero time if there is none. The cost is one call of
// Prev and at most limit calls of Next.
func (e *Expr) Count(after, until time.Time, loc *time.Location, limit int) (n int, last time.Time) {
	last = e.Prev(until, loc)
	if !last.After(after) {
		return 0, time.Time{}
	}
	for at := after; n < limit && at.Before(last); n++ {
		at = e.Next(at, loc)
	}
	return n, last
}

// first returns the first slot of p at or after minute m, which must be in p.
func (e *Expr) first(p period, m int64) (at int64, ok bool) {
	from := m + p.off
	if e.fixed {
		if m == p.from && p.madeUp() {
			if w, ok := e.wallFrom(p.high); ok && w < p.from+p.off {
				return p.from, true
			}
		}
		from = max(from, p.high)
	}
	w, ok := e.wallFrom(from)
	return w - p.off, ok && w < p.to+p.off
}

// last returns the last slot of p at or before minute m, which must be in p.
func (e *Expr) last(p period, m int64) (at int64, ok bool) {
	from := p.from + p.off
	if e.fixed {
		from = max(from, p.high)
	}
	if w, ok := e.wallTo(m + p.off); ok && w >= from {
		return w - p.off, true
	}
	if !e.fixed || !p.madeUp() {
		return 0, false
	}
	w, ok := e.wallTo(p.from + p.off - 1)
	return p.from, ok && w >= p.high
}

// instant converts minutes of UTC since 1970 to a time.
func instant(minute int64) time.Time { return time.Unix(minute*60, 0).UTC() }

// floorDiv divides and rounds down, even below zero, where Go rounds up. An instant before 1970 must belong to the
// minute that contains it. b must be positive.
func floorDiv(a, b int64) int64 {
	q := a / b
	if a%b < 0 {
		q--
	}
	return q
}
