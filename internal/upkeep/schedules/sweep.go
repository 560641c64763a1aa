package schedules

import (
	"slices"
	"time"
)

// A firer reads the due schedules page by page, the oldest first. A schedule that cannot fire stays the oldest, so it
// would return in each page, and enough of them would fill the page. The pages up to the first short one are a sweep,
// which tries each such schedule once. The cause does not matter: a schedule is stuck if it returns unchanged.

// longestSweep is the time after which a sweep that keeps firing tries its stuck schedules again, so that they do not
// miss their slots.
const longestSweep = fireGrace / 2

// A sweep remembers the schedules that have not moved on. Its zero value is a new sweep.
type sweep struct {
	tried      map[string]*Row // the schedules of the last page that were sent to the database
	stuck      []string        // the ids that further pages leave out
	stuckSince time.Time
}

// try records that the database has answered an attempt to move the schedules on.
func (w *sweep) try(rows ...*Row) {
	if w.tried == nil {
		w.tried = map[string]*Row{}
	}
	for _, s := range rows {
		w.tried[s.ID] = s
	}
}

// withoutStuck removes the stuck schedules from a new page, and remembers them.
func (w *sweep) withoutStuck(page []*Row, now time.Time) []*Row {
	if len(w.stuck) == 0 {
		w.stuckSince = now
	}
	page = slices.DeleteFunc(page, func(s *Row) bool {
		before := w.tried[s.ID]
		unchanged := before != nil && before.Version == s.Version && before.NextRunAt.Equal(s.NextRunAt)
		if unchanged {
			w.stuck = append(w.stuck, s.ID)
		}
		return unchanged
	})
	w.tried = nil
	return page
}

// expire lets the next page contain the stuck schedules again if they have waited for too long.
func (w *sweep) expire(now time.Time) {
	if now.Sub(w.stuckSince) > longestSweep {
		w.stuck = nil
	}
}

// end begins a new sweep, and reports whether this one has left schedules out.
func (w *sweep) end() (leftOut bool) {
	leftOut = len(w.stuck) > 0
	*w = sweep{}
	return leftOut
}
