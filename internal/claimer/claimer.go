// Package claimer claims jobs over the first of a worker's three connections.
//
// The claimer either claims or polls. It claims as long as claims find jobs and there is room for them. After a claim that finds
// none, it polls: it reads which lanes have due jobs, and when the next job will be due. It then
// claims from the named tasks, or sleeps until a notification, the next due job or the next poll.
//
// plan.go decides when to claim and how much. search.go finds lanes, turns.go divides the room among tasks and lanes, and stop.go
// applies the reason why a claim has stopped. limits.go and lanerates.go keep the tasks and lanes that wait for a limit.
//
// The claimed jobs go to the dispatcher, whose lock also guards the state of the claimer.
package claimer

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/rebasejobs/rebase/internal/claimer/floor"
	"github.com/rebasejobs/rebase/internal/claimer/rejected"
	"github.com/rebasejobs/rebase/internal/claimer/wakeup"
	"github.com/rebasejobs/rebase/internal/dispatch"
	"github.com/rebasejobs/rebase/internal/lease"
	"github.com/rebasejobs/rebase/internal/loop"
	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/schema"
)

// Config contains what a Claimer needs from its worker.
type Config struct {
	Worker       string
	Lease        lease.Lease
	PollInterval time.Duration // until the second poll, if notifications do not arrive
	Log          *slog.Logger
	Reach        *pg.Reach
	Sleeper      Sleeper    // nil if the worker only polls
	Workers      func() int // the number of live workers
	// NewReader returns a function that reads the jobs of one claim. A row begins with schema.ClaimColumns.
	NewReader func() Reader
	// Lost is called for claims whose reply was lost.
	Lost func(sent time.Time, claims []*dispatch.Claim)
	// Features returns the parts of the schema that the role can use.
	Features func() *schema.Features
	// Replaced returns the statement that finds enqueues that must be taken over. Seen is called if it has found one.
	Replaced func(found *bool) []pg.Statement
	Seen     func()
	// BeforeClaim takes over such enqueues, and returns the statements with which the claim must begin.
	BeforeClaim func(context.Context, *pg.Session) ([]pg.Statement, error)
	// Failed is called if the database refuses a claim or cannot be reached. It reports whether the claimer must end.
	Failed func(error) bool
	// Once is set for RunOnce.
	Once bool
	// Base ends after the last result is written. A claim that was sent is always read to its end, because jobs that are
	// claimed and unknown would wait until their lease expires.
	Base context.Context
	Stop <-chan struct{} // closed when the worker claims no more jobs
}

// A Reader reads a job. It also returns the job's run time and the time of the claim.
type Reader func(pgx.Rows, *dispatch.Attempt) (runAt, claimed time.Time, err error)

// A Sleeper makes other sessions notify this worker while it sleeps.
type Sleeper interface {
	// Connection identifies the connection over which notifications arrive. It is 0 if none arrives.
	Connection() int
	// Lock reports whether the locks of a sleeping worker are held. It ends early if the alarm is set and woken returns true.
	Lock(alarm loop.Signal, woken func() bool, done <-chan struct{}) bool
	// Unlock releases the locks. It does not wait.
	Unlock()
}

// A Claimer belongs to the goroutine that calls Run.
type Claimer struct {
	Config
	Floors *floor.Lanes
	Sweep  *Sweep

	d       *dispatch.Dispatcher
	session *pg.Session
	tasks   []*task
	byName  map[string]*task
	named   []*task // tasks that had due jobs at the last poll, and were not claimed from since

	claims       claims
	poll         poll
	sleep        sleep
	calls        *wakeup.Book
	search       searches
	resumed      bool          // a limit allows a claim again
	rescues      int           // claims that found jobs only because a timer for lost wake-ups expired
	isolatedTurn int           // counts the claims of isolated jobs
	aside        rejected.List // jobs whose claims the database rejects
	rejections   int64
	report       *loop.Timer
}

// claims is what the claimer knows about its last claims.
type claims struct {
	last     time.Time     // when the last one was sent
	found    time.Time     // when one last found something
	probed   time.Time     // time of the last query for tasks with lanes
	took     time.Duration // smoothed time of a claim
	turn     int64         // counts the tasks that were served
	few      bool          // the last one found fewer jobs than there was room for
	claimGap time.Duration // until the next one, if the last one found few
	most     pg.Bound      // of jobs in a claim
}

// A task is a task of the dispatcher with what the claimer knows about its jobs in the table.
type task struct {
	*dispatch.Task
	limit
	surveys
	resting  restingLanes
	line     line
	turn     int64     // when a claim last reached it; the smallest goes first
	laned    bool      // has had jobs with lanes
	isolated bool      // an isolated job is due
	searched time.Time // when the last search was sent
	rejected int       // consecutive claims that the database rejected
}

// New returns a claimer for the dispatcher's tasks. The duties Floors and Sweep run over results, the recorder's connection.
// report is due when the worker's row in rebase.workers must be updated.
func New(c Config, d *dispatch.Dispatcher, session, results *pg.Session, report *loop.Timer) *Claimer {
	k := &Claimer{Config: c, d: d, session: session, report: report, byName: map[string]*task{}, claims: claims{claimGap: claimGap}}
	k.Floors = floor.NewLanes(floor.Config{
		Lease: c.Lease, Session: results, Lower: func() { d.Wake("") },
		Variant: k.variant,
		Asleep: func(until time.Time) bool {
			d.Lock()
			defer d.Unlock()
			return d.Alarm.Next().After(until)
		},
	}, d.Record)
	k.Sweep = &Sweep{Timer: loop.NewTimer(d.Record, time.Time{}), config: &k.Config, session: results}
	for _, t := range d.Tasks {
		one := &task{Task: t}
		k.tasks, k.byName[t.Name] = append(k.tasks, one), one
	}
	k.calls = wakeup.New(c.Worker[strings.LastIndexByte(c.Worker, '-')+1:], taskNames(k.tasks)) // the id ends with a random number
	return k
}

// lockPatience is the number of consecutive claims that can end by lock_timeout (200 ms) before the worker reports it.
// Even "skip locked" waits if the holder of a row commits between the read and the lock of that row, which happens with
// hundreds of workers. Another session can also lock the table for a moment.
const lockPatience = 10

// Run claims until Stop is closed.
func (k *Claimer) Run() {
	var again pg.Redial
	locked := 0 // consecutive claims that ended by lock_timeout
	for {
		began := time.Now()
		p, wait, stop := k.plan(began)
		if stop {
			return
		}
		if p == nil {
			k.d.Alarm.Wait(wait, k.Stop)
			continue
		}
		err := k.carryOut(p)
		if err == nil {
			k.fallAsleep()
			k.Reach.Claims.Report(began, nil)
			again.Reset()
			locked = 0
			continue
		}
		k.failed(p, began, err)
		if locked++; pg.IsLockTimeout(err) && locked <= lockPatience {
			continue
		}
		k.Reach.Claims.Report(began, err)
		if k.Failed(err) {
			return
		}
		k.Reach.WaitToRedial(&again, k.Stop)
	}
}

// carryOut claims or polls as planned.
func (k *Claimer) carryOut(p *plan) error {
	if p.poll {
		return k.pollLanes(p)
	}
	if p.searchFirst {
		if err := k.searchFirst(p); err != nil {
			return fmt.Errorf("claim: %w", err)
		}
	}
	err := k.claim(p)
	if err != nil && rejectsJobs(err) {
		return sifter{k}.retry(p, err)
	}
	return err
}

// failed forgets what the claimer has assumed. After an error, nothing is known about the jobs in the table.
func (k *Claimer) failed(p *plan, began time.Time, err error) {
	k.d.Lock()
	defer k.d.Unlock()
	if pg.TookTooLong(err, time.Since(began), k.Lease.Round()) {
		k.claims.most.Shrink(max(p.room, 4)) // at least two, because one can be for an isolated job
	}
	k.Floors.Forget()
	k.d.Alarm.Wake()
}

// DrainedLocked reports whether the last poll began when the worker held no job, and has found none that is due soon. Otherwise it
// requests another poll. The caller holds the dispatcher's lock.
func (k *Claimer) DrainedLocked(soon time.Duration) bool {
	now, a := time.Now(), &k.d.Alarm
	switch {
	case k.retries(now):
		return false
	case k.allRest(now):
		return true
	case k.d.BusyLocked() || !a.ClaimAt.After(now) || len(k.named) > 0:
		return false
	case k.poll.blocked || k.resumed || slices.ContainsFunc(k.tasks, (*task).rests) || k.lanesResting() > 0:
		return false // jobs are due, and another claim is planned
	case !k.poll.current || !k.poll.idle:
		a.PollBy(time.Time{})
		a.Set()
		return false
	}
	return time.Until(k.poll.next) > soon
}

// Close closes the connection.
func (k *Claimer) Close() { k.session.Drop() }
