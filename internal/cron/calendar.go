package cron

import (
	"math/bits"
	"time"
)

// The search on the wall clock, without time zones. A wall time is the number of minutes since 1970, as if the wall
// clock showed UTC, where each day has 1,440 minutes. The search checks whole months first. Then it finds the day, the
// hour and the minute with bit masks. It does not iterate over days or minutes, so a rare expression costs only the
// check of the months without a match.

// wallFrom returns the first matching wall minute at or after w. ok is false if there is none within 400 years, after
// which the calendar repeats, including the weekdays.
func (e *Expr) wallFrom(w int64) (int64, bool) {
	today := floorDiv(w, day)
	y, m, d := time.Unix(w*60, 0).UTC().Date()
	for range 400*12 + 1 {
		first, days := e.days(y, m)
		days &^= 1<<d - 1
		if first+int64(d)-1 == today && days>>d&1 == 1 {
			if t, ok := e.timeFrom(w - today*day); ok {
				return today*day + t, true
			}
			days &^= 1 << d
		}
		if days != 0 {
			t, ok := e.timeFrom(0)
			return (first+lowest(days)-1)*day + t, ok
		}
		d = 1
		m++
		if m > time.December {
			y++
			m = time.January
		}
	}
	return 0, false
}

// wallTo returns the last matching wall minute at or before w. It has the same limit as wallFrom.
func (e *Expr) wallTo(w int64) (int64, bool) {
	today := floorDiv(w, day)
	y, m, d := time.Unix(w*60, 0).UTC().Date()
	for range 400*12 + 1 {
		first, days := e.days(y, m)
		days &= 1<<(d+1) - 1
		if first+int64(d)-1 == today && days>>d&1 == 1 {
			if t, ok := e.timeTo(w - today*day); ok {
				return today*day + t, true
			}
			days &^= 1 << d
		}
		if days != 0 {
			t, ok := e.timeTo(day - 1)
			return (first+highest(days)-1)*day + t, ok
		}
		d = 31
		m--
		if m < time.January {
			y--
			m = time.December
		}
	}
	return 0, false
}

// days returns the day number of a month's first day, and the mask of the matching days: bit d is day d. If the month
// does not match, first is 0.
func (e *Expr) days(y int, m time.Month) (first int64, mask uint64) {
	if e.month>>m&1 == 0 {
		return 0, 0
	}
	first = dayNumber(y, m)
	// Rotate the mask of the week so that its lowest bit is the weekday of the first day, then repeat it five times.
	// Day 0, in 1970, was a Thursday.
	const fiveTimes = 1 | 1<<7 | 1<<14 | 1<<21 | 1<<28
	shift := first + 4 - 7*floorDiv(first+4, 7)
	rotated := (e.dow>>shift | e.dow<<(7-shift)) & 0x7f
	dow := rotated * fiveTimes << 1

	mask = e.dom | dow
	if e.bothDays {
		mask = e.dom & dow
	}
	length := dayNumber(y, m+1) - first
	return first, mask & (1<<(length+1) - 1)
}

// dayNumber returns the number of days from 1970-01-01 to the first day of a month. Month 13 is January of the next
// year.
func dayNumber(y int, m time.Month) int64 {
	return floorDiv(time.Date(y, m, 1, 0, 0, 0, 0, time.UTC).Unix(), 86_400)
}

// timeFrom returns the first matching minute of a day at or after its minute t.
func (e *Expr) timeFrom(t int64) (int64, bool) {
	h := t / 60
	if e.hour>>h&1 == 1 {
		if left := e.minute >> (t % 60) << (t % 60); left != 0 {
			return h*60 + lowest(left), true
		}
	}
	left := e.hour >> (h + 1) << (h + 1)
	return lowest(left)*60 + lowest(e.minute), left != 0
}

// timeTo returns the last matching minute of a day at or before its minute t.
func (e *Expr) timeTo(t int64) (int64, bool) {
	h := t / 60
	if e.hour>>h&1 == 1 {
		if left := e.minute & (1<<(t%60+1) - 1); left != 0 {
			return h*60 + highest(left), true
		}
	}
	left := e.hour & (1<<h - 1)
	return highest(left)*60 + highest(e.minute), left != 0
}

// lowest and highest return the number of the lowest and the highest bit of a mask.
func lowest(mask uint64) int64  { return int64(bits.TrailingZeros64(mask)) }
func highest(mask uint64) int64 { return int64(bits.Len64(mask)) - 1 }
