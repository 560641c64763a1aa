package schedules

import (
	"slices"
	"time"

	"github.com/rebasejobs/rebase/internal/pg"
)

// The slots of a due schedule that fire: a function of the row and the database's time. After a long absence there can
// be more slots than one round should fire. The round then moves the schedule only as far as it has fired, and the next
// one follows immediately. The first of these rounds counts the missed slots.

const (
	fireSlots = 500
	fireBytes = 4 << 20
)

// slots returns the slots that fire, the number of missed slots, and the next slot. If next_run_at was changed by hand
// (moved), perhaps to an instant that is not a slot, the latest slot fires. If more than most slots must fire, the
// earliest do, and next is the first of the others. The worker has been running since the given time, which is zero if
// it is unknown.
func (p *Planned) slots(from, since, now time.Time, moved bool, most int) (fire []time.Time, missed int, next time.Time) {
	until := now.Add(-p.offset)
	n, last := p.expr.Count(from.Add(-time.Nanosecond), until, p.loc, 1_000_000)
	keep := p.CatchUp
	if due := from.Add(p.offset); !moved && !since.IsZero() && due.After(since) && now.Sub(due) <= stallGrace {
		keep = n // the worker is only late
	}
	switch {
	case n == 0 && !moved:
		if !from.After(until) {
			missed = 1 // from is a slot of an earlier expression
		}
		next, _ = p.Next(until)
		return nil, missed, next
	case n == 0:
		n = 1
		keep = 1
		last = p.expr.Prev(until, p.loc)
	case n == 1 && now.Sub(last.Add(p.offset)) <= fireGrace:
		keep = 1 // on time
	case p.NoOverlap:
		keep = min(keep, 1)
	}
	keep = min(keep, n)
	for slot := last; len(fire) < keep && !slot.IsZero(); slot = p.expr.Prev(slot.Add(-time.Nanosecond), p.loc) {
		fire = append(fire, slot)
	}
	missed = n - len(fire)
	if len(fire) > most {
		fire = fire[len(fire)-most:]
		last = fire[0]
	}
	next, _ = p.Next(last)
	return fire, missed, next
}

// A firing has the arguments of fireSQL.
type firing struct {
	ids, slotIDs     []string
	versions, missed []int64
	seen, slots      []time.Time
	nexts, lasts     []*time.Time

	room, bytes int  // the remaining number of slots and size of payloads, for schedules with more than one slot
	more        bool // there was no room for some slots
}

func (f *firing) add(s *Row, p *Planned, since, now time.Time) {
	size := len(p.job.Payload) + 1
	most := max(min(f.room, f.bytes/size), 1)
	fire, missed, next := p.slots(s.NextRunAt.Add(-s.offset), since, now, s.moved(), most)
	fire = slices.DeleteFunc(fire, s.LastSlot.Equal) // it has fired; the row keeps that for longer than schedule_slots
	f.room -= len(fire)
	f.bytes -= len(fire) * size
	nextIsDue := !next.IsZero() && !next.Add(s.offset).After(now)
	f.more = f.more || nextIsDue
	var last time.Time
	for _, slot := range fire {
		f.slotIDs = append(f.slotIDs, s.ID)
		f.slots = append(f.slots, slot)
		last = fire[0]
	}
	f.ids = append(f.ids, s.ID)
	f.versions = append(f.versions, s.Version)
	f.missed = append(f.missed, int64(missed))
	f.seen = append(f.seen, s.NextRunAt)
	f.nexts = append(f.nexts, pg.Time(next))
	f.lasts = append(f.lasts, pg.Time(last))
}
