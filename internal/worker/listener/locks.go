package listener

import (
	"context"
	"errors"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/rebasejobs/rebase/internal/loop"
	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/schema"
)

// The sleep locks. A claimer that has nothing to do orders the listener to take them on the LISTEN connection, and
// later to release them.

// An order requests that the listener takes the locks or releases them. reply receives whether it holds them. It is nil
// if the locks must be released.
type order struct {
	lock  bool
	stay  bool // the worker releases the locks, and stays in its crew
	reply chan bool
}

// Lock takes the locks and reports whether the listener holds them. It returns false early if done is closed, or if the
// alarm is set and woken returns true: a claimer must not wait for a connection that hangs.
func (l *Listener) Lock(alarm loop.Signal, woken func() bool, done <-chan struct{}) bool {
	o := &order{lock: true, reply: make(chan bool, 1)}
	l.give(o)
	t := time.NewTimer(5 * time.Second)
	defer t.Stop()
	for waiting := true; waiting; {
		select {
		case had := <-o.reply:
			return had
		case <-alarm:
			waiting = !woken()
		case <-t.C:
			waiting = false
		case <-done:
			waiting = false
		}
	}
	if l.reply(o, false) { // the order is withdrawn, and the listener releases locks that it gets later
		return false
	}
	return <-o.reply
}

// Unlock orders the release of the locks. The worker also leaves its crew, unless stay is set.
func (l *Listener) Unlock(stay bool) { l.give(&order{stay: stay}) }

// give replaces the current order.
func (l *Listener) give(o *order) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.order != nil && l.order.reply != nil {
		l.order.reply <- false
	}
	l.order = o
	l.pokeLocked()
}

// reply completes the order if it is still the current one, and reports whether it was. If o is nil, any order is
// meant.
func (l *Listener) reply(o *order, had bool) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	superseded := o != nil && l.order != o
	if l.order == nil || superseded {
		return false
	}
	if l.order.reply != nil {
		l.order.reply <- had
	}
	l.order = nil
	return true
}

const sleepLockSQL = `
select pg_advisory_lock_shared(` + schema.WakeLock + `, b.bucket)
from (select distinct hashtext(t.task) & 15 as bucket from unnest($1::text[]) t (task) order by 1) b`

const unlockSQL = "select pg_advisory_unlock_all()"

// obey carries out the current order.
func (l *Listener) obey() error {
	l.mu.Lock()
	o := l.order
	l.mu.Unlock()
	if o == nil {
		return nil
	}
	if !o.lock {
		l.reply(o, false)
		return l.unlock(o.stay, l.limit())
	}
	err := l.takeLocks()
	if err == nil && l.reply(o, true) {
		return nil
	}
	// The locks are not available, or the order was withdrawn. Neither is a reason to reconnect.
	unlockErr := l.unlock(false, l.limit())
	l.reply(o, false)
	if _, useless := errors.AsType[unprovenError](err); useless || pg.IsLost(err) {
		return err
	}
	return unlockErr
}

// takeLocks takes the sleep locks, and joins the crew.
func (l *Listener) takeLocks() error {
	ctx, cancel := context.WithTimeout(l.Base, l.limit())
	defer cancel()
	sql := sleepLockSQL
	if !l.alone {
		sql += ` union all ` + l.crew.lockSQL()
	}
	_, err := l.conn.Exec(ctx, l.Schema.SQL(sql), pgx.QueryExecModeExec, l.Tasks)
	if err != nil || l.crew.joined || l.alone {
		return err
	}
	l.crew.joined = true
	l.crew.stale = true
	return l.readCrew(l.limit())
}

// unlock releases the sleep locks, and leaves the crew unless stay is set.
func (l *Listener) unlock(stay bool, limit time.Duration) error {
	c := &l.crew
	if stay && c.joined {
		return l.exec(unlockSQL+"; "+c.lockSQL(), limit)
	}
	missed := c.joined && len(c.members) > 1
	c.joined = false
	if err := l.exec(unlockSQL, limit); err != nil || !missed {
		return err
	}
	return l.readCrew(limit)
}
