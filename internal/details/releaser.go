package details

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/rebasejobs/rebase/internal/dispatch"
	"github.com/rebasejobs/rebase/internal/lease"
	"github.com/rebasejobs/rebase/internal/loop"
	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/schema"
)

// A releaser runs passes until no nudge is left. It begins when its worker has ended a job with details, or when a poll of the claimer
// has seen a nudge. Any other session that inserts a nudge wakes the task of the waiting job, as an enqueue does. So the proofs of the
// packages listener and wakeup also cover nudges: no open transaction is missed, and one worker of a fleet answers.

// NudgedSQL reports whether there are nudges. It reads the primary key from its end, where the live entries are.
const NudgedSQL = `select (select n.id from rebase.nudges n order by n.id desc limit 1) is not null`

const (
	passRows = 2000

	// While a lock is in the way, the pause between passes doubles from shortestPause to longestPause.
	shortestPause = 2 * time.Millisecond
	longestPause  = time.Second

	omitFor     = 10 * time.Second // until nudges that the database has refused are tried again
	manyOmitted = 100              // from here on, the database probably refuses every pass
)

// Config contains what the duties of this package need from their worker.
type Config struct {
	Worker     string
	Lease      lease.Lease
	Log        *slog.Logger
	Notify     int32 // the NotifyMode
	Session    *pg.Session
	Dispatcher *dispatch.Dispatcher
	Features   func() *schema.Features
}

// A Releaser is a duty of the recorder. It makes parked jobs due.
type Releaser struct {
	*loop.Timer
	Config
	most      pg.Bound
	pause     time.Duration // after the last pass; zero if it made progress
	omitted   []int64       // jobs whose nudges the database refuses
	omitUntil time.Time

	mu      sync.Mutex // guards the following fields
	nudged  bool       // since the last turn began
	working bool       // a turn is running, or has left work
	rest    time.Time  // no turn begins before
}

// New returns a releaser whose first turn is due.
func New(c Config) *Releaser {
	return &Releaser{Config: c, Timer: loop.NewTimer(c.Dispatcher.Record, time.Time{}), nudged: true}
}

// Nudged requests a pass.
func (k *Releaser) Nudged() {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.nudged = true
	k.By(time.Now().Add(max(time.Until(k.rest), 0)))
}

// Changed requests a pass after the recorder's next round, which may end the jobs. It returns statements for the end of that round.
func (k *Releaser) Changed(ids []int64) []pg.Statement {
	if len(ids) == 0 {
		return nil
	}
	k.Nudged()
	if f := k.Features(); f.Details && !f.Nudges {
		return []pg.Statement{{SQL: endedSQL, Args: []any{ids}}}
	}
	return nil
}

// Pending reports whether a job may be about to become due. RunOnce and a shutdown wait for it, but not for long locks.
func (k *Releaser) Pending() bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.nudged || k.working
}

// Do takes one turn.
func (k *Releaser) Do(ctx context.Context, now time.Time) error {
	k.mu.Lock()
	k.Set(loop.Never)
	k.nudged, k.working = false, true
	k.mu.Unlock()
	turn := k.pass
	if !k.Features().Nudges {
		turn = k.releaseAll
	}
	more, err := turn(ctx, now)
	if err != nil {
		more = true
		k.slowDown()
	}
	if more {
		k.By(time.Now().Add(k.pause))
	}
	k.mu.Lock()
	k.working = more && k.pause < longestPause
	k.mu.Unlock()
	k.Dispatcher.Changed.Set()
	return err
}

func (k *Releaser) slowDown() { k.pause = min(max(2*k.pause, shortestPause), longestPause) }

const passSQL = `select taken, released, put_off from rebase.pass($1::int, coalesce($2::bigint[], '{}'), $3::int, $4::boolean)`

// pass runs one pass, and reports whether another one must follow. It halves a pass that the database refuses.
func (k *Releaser) pass(ctx context.Context, now time.Time) (more bool, err error) {
	if now.Before(k.omitUntil) {
		k.By(k.omitUntil)
	} else {
		k.omitted = nil
	}
	var taken, released, putOff int
	most := k.most.Of(passRows)
	var left bool // also the nudges that this pass has inserted
	err = k.Session.Round(ctx, k.Lease.Round(),
		pg.Statement{SQL: passSQL, Args: []any{most, k.omitted, k.Notify, true}, Rows: pg.Scan(&taken, &released, &putOff)},
		pg.Statement{SQL: NudgedSQL, Rows: pg.Scan(&left)})
	switch {
	case pg.IsRejected(err) && most == 1:
		return k.omitFirst(ctx, err)
	case pg.IsRejected(err):
		k.most.Shrink(most)
		return true, nil
	case err != nil:
		return true, err
	}
	if released > 0 {
		k.Dispatcher.Wake("")
	}
	k.most.Grow(taken, time.Since(now), k.Lease.Round(), passRows)
	if taken != 0 && taken <= putOff {
		k.slowDown()
	} else {
		k.pause = 0
	}
	return taken != 0 && left, nil
}

const firstSQL = `select n.job from rebase.nudges n where n.job <> all(coalesce($1::bigint[], '{}')) order by n.id limit 1`

// omitFirst leaves the job of the first nudge out of the next passes, so that it does not delay the others.
func (k *Releaser) omitFirst(ctx context.Context, refusal error) (more bool, err error) {
	var job int64
	err = k.Session.Round(ctx, k.Lease.Round(), pg.Statement{SQL: firstSQL, Args: []any{k.omitted}, Rows: pg.Scan(&job)})
	if err != nil || job == 0 {
		return false, err
	}
	if k.omitted == nil {
		k.logRefusal(job, refusal)
	}
	k.omitted, k.omitUntil = append(k.omitted, job), time.Now().Add(omitFor)
	if len(k.omitted) > manyOmitted {
		k.slowDown()
	}
	return true, nil
}

func (k *Releaser) logRefusal(job int64, err error) {
	k.Log.Error("rebase: making a parked job due failed; retrying", "job_id", job, "error", err, "worker", k.Worker)
}

// allPassesSQL repeats the pass while it makes progress, because a cancellation causes further nudges.
const allPassesSQL = `
with recursive passes (taken, put_off) as (
  select 1, 0
  union all
  select p.taken, p.put_off
  from passes before
  cross join lateral rebase.pass(1000000 + before.put_off, '{}', $1::int, false) p
  where before.taken > before.put_off
)
select count(*) from passes`

// InTx returns the statements that make the ready jobs of a test's transaction due. They take no lock that other tests need.
func (k *Releaser) InTx() []pg.Statement {
	switch f := k.Features(); {
	case f.Nudges:
		return []pg.Statement{{SQL: allPassesSQL, Args: []any{k.Notify}}}
	case f.Details:
		return []pg.Statement{{SQL: releaseSQL(`array(` + readySQL + `)`), Args: []any{k.Notify}}}
	}
	return nil
}
