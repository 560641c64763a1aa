package details

import (
	"cmp"
	"time"

	"github.com/rebasejobs/rebase/internal/loop"
	"github.com/rebasejobs/rebase/internal/pg"
)

// Handlers that call a step inside their own transaction can hold all connections of the pool, of PgBouncer or of their
// role. Their writes then wait for each other, and the application waits with them. The worker cannot distinguish that
// from a database that hangs. So only an error that proves an outage lets a write outlast the step's deadline.

const (
	// firstWrite is the time after which a write counts as hanging. It doubles each time that it passes, so that a write that
	// is only slow also ends.
	firstWrite = 10 * time.Second
	// longestShortage is the time for which a write is repeated while the server or PgBouncer has no free connection.
	longestShortage = 10 * time.Second
)

// A patience limits the time for which the writes of one step wait for a connection, a lock or a reply.
type patience struct {
	deadline time.Time     // of the step's context; zero if there is none
	limit    time.Duration // of the next write
	waiting  time.Time     // the start of the first write, or the latest proof of an outage
	shortage time.Time     // since when each write has been refused a connection; zero if the latest one was not
}

// nextEnd returns the time at which a write that begins now is interrupted.
func (p *patience) nextEnd() time.Time {
	end := time.Now().Add(p.limit)
	if p.deadline.IsZero() {
		return end
	}
	return loop.Min(end, p.lastEnd())
}

// lastEnd returns the time at which a step with a deadline gives up.
func (p *patience) lastEnd() time.Time { return loop.Max(p.deadline, p.waiting).Add(linger) }

// note records the error of a write. hung reports that the write was interrupted.
func (p *patience) note(began time.Time, err error, hung bool) {
	if pg.LacksConnection(err) {
		p.shortage = cmp.Or(p.shortage, began)
		return
	}
	p.shortage = time.Time{}
	if hung {
		p.limit *= 2
	} else if !isServerTimeout(err) {
		p.waiting = time.Now()
	}
}

// isOver reports whether the step must give up.
func (p *patience) isOver() bool {
	overdue := !p.deadline.IsZero() && !time.Now().Before(p.lastEnd())
	starved := !p.shortage.IsZero() && time.Since(p.shortage) >= longestShortage
	return overdue || starved
}
