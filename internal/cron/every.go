package cron

import "time"

// Every is an interval of whole seconds. Its slots are the multiples of the interval since 1970-01-01 00:00 UTC, so all
// processes compute the same ones. The methods are those of Expr.
type Every time.Duration

func (e Every) seconds() int64 { return int64(time.Duration(e) / time.Second) }

// Next returns the first slot after the given instant.
func (e Every) Next(after time.Time, _ *time.Location) time.Time {
	return time.Unix((floorDiv(after.Unix(), e.seconds())+1)*e.seconds(), 0).UTC()
}

// Prev returns the last slot at or before the given instant.
func (e Every) Prev(until time.Time, _ *time.Location) time.Time {
	return time.Unix(floorDiv(until.Unix(), e.seconds())*e.seconds(), 0).UTC()
}

// Count returns the number of slots after the first instant and not after the second, up to limit, and the latest of
// them.
func (e Every) Count(after, until time.Time, _ *time.Location, limit int) (n int, last time.Time) {
	last = e.Prev(until, nil)
	if !last.After(after) {
		return 0, time.Time{}
	}
	return int(min((last.Unix()-e.Prev(after, nil).Unix())/e.seconds(), int64(limit))), last
}
