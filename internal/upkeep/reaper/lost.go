package reaper

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/rebasejobs/rebase/internal/history"
	"github.com/rebasejobs/rebase/internal/loop"
	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/upkeep"
	"github.com/rebasejobs/rebase/internal/worker/dispatch"
)

// Lost searches for jobs that this worker holds in the table, and does not run. There are two reasons.
//
// The reply to a claim was lost. If the claim was committed, Lost reads the ids of its jobs by the claim's token, and
// gives them back. The statement may still be running on the server, so Lost repeats the search until that is
// impossible.
//
// A failover has lost the results of jobs. A confirmed result may be gone while its claim's row was already deleted.
// When the server's start time changes, Lost therefore reads all claims of this worker, and gives back the jobs of those
// that the worker no longer holds.
type Lost struct {
	*loop.Timer
	upkeep.Env

	mu     sync.Mutex // guards the following fields
	claims []*lostClaim
	moved  bool // the server has changed
}

type lostClaim struct {
	*dispatch.Claim
	sent  time.Time
	lost  time.Time
	asked bool // the search was repeated lostFor after the loss
}

// lostFor is the time after which a shutdown no longer waits for a lost claim.
const lostFor = 2 * time.Second

// claimedSQL returns the ids of the jobs of claim $1. The payloads are left out, because they may have been too large.
const claimedSQL = `select unnest(k.ids) from rebase.claims k where k.token = $1`

// NewLost returns a duty that is due when a claim is lost.
func NewLost(env upkeep.Env) *Lost {
	return &Lost{Timer: loop.NewTimer(env.Dispatcher.Record, loop.Never), Env: env}
}

// Add starts the search for claims that were sent at a given time.
func (l *Lost) Add(sent time.Time, claims []*dispatch.Claim) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, c := range claims {
		l.claims = append(l.claims, &lostClaim{Claim: c, sent: sent, lost: time.Now()})
	}
	l.Now()
}

// mineSQL returns the running jobs of the worker $1, with the tokens of their claims.
const mineSQL = `
select k.token, i.id
from rebase.claims k
cross join lateral unnest(k.ids) i (id)
cross join lateral (select from rebase.jobs p where p.id = i.id and p.fence = k.token limit 1) j
where k.worker = $1
order by k.token`

// Moved starts the search after the worker has met another server than before.
func (l *Lost) Moved() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.moved = true
	l.Now()
}

// giveBack gives back the jobs whose results the change of the server has lost.
func (l *Lost) giveBack(ctx context.Context) error {
	l.mu.Lock()
	moved := l.moved
	l.moved = false
	l.mu.Unlock()
	if !moved {
		return nil
	}
	var token, id int64
	lost := map[int64][]int64{}
	err := l.Session.Round(ctx, l.Lease.Round(), pg.Statement{SQL: mineSQL, Args: []any{l.Worker}, Rows: pg.Each(func() {
		lost[token] = append(lost[token], id)
	}, &token, &id)})
	if err != nil {
		l.Moved()
		return err
	}
	n := 0
	for token, ids := range lost {
		ids = slices.DeleteFunc(ids, func(id int64) bool { return l.Dispatcher.Runs(token, id) })
		n += len(ids)
		// without a server, so the claim's row stays while a job needs it
		l.recover(&dispatch.Claim{Token: token}, time.Now(), ids, true)
	}
	if n > 0 {
		l.Log.Warn("rebase: a change of the server has lost results; their jobs run again", "count", n, "worker", l.Worker)
	}
	return nil
}

// recover gives back jobs of a claim. ran reports that their runs have ended, and the results are lost.
func (l *Lost) recover(c *dispatch.Claim, sent time.Time, ids []int64, ran bool) {
	c.Attempts = make([]dispatch.Attempt, len(ids))
	for i, id := range ids {
		c.Attempts[i] = dispatch.Attempt{ID: id, Outcome: dispatch.Outcome{Kind: history.Released, Advanced: ran}}
	}
	l.Dispatcher.Recover(sent, c)
}

// Missing reports whether a lost claim may still be committed.
func (l *Lost) Missing() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.ContainsFunc(l.claims, func(c *lostClaim) bool { return !c.asked })
}

// Do searches for each lost claim once.
func (l *Lost) Do(ctx context.Context, now time.Time) error {
	if err := l.giveBack(ctx); err != nil {
		l.Set(now.Add(100 * time.Millisecond))
		return err
	}
	l.mu.Lock()
	all := slices.Clone(l.claims)
	l.Set(loop.Never)
	l.mu.Unlock()
	for _, c := range all {
		found, err := l.find(ctx, c)
		if err != nil {
			l.Set(now.Add(100 * time.Millisecond))
			return err
		}
		l.mu.Lock()
		c.asked = now.Sub(c.lost) >= lostFor
		if found || now.After(c.sent.Add(3*l.Lease.Round())) {
			l.claims = slices.DeleteFunc(l.claims, func(o *lostClaim) bool { return o == c })
		}
		if len(l.claims) > 0 {
			l.Set(now.Add(min(l.Lease.Round()/4, time.Second)))
		}
		l.mu.Unlock()
	}
	l.Dispatcher.Changed.Set()
	return nil
}

// find gives the jobs of a lost claim back if it was committed.
func (l *Lost) find(ctx context.Context, c *lostClaim) (found bool, err error) {
	var ids []int64
	err = l.Session.Round(ctx, l.Lease.Round(), pg.Statement{SQL: claimedSQL, Args: []any{c.Token}, Rows: pg.Column(&ids)})
	if err != nil || len(ids) == 0 {
		return false, err
	}
	c.Server = l.Session.Server()
	l.recover(c.Claim, c.sent, ids, false)
	return true, nil
}
