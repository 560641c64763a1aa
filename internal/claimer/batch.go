package claimer

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/rebasejobs/rebase/internal/claimer/claimsql"
	"github.com/rebasejobs/rebase/internal/claimer/rejected"
	"github.com/rebasejobs/rebase/internal/dispatch"
	"github.com/rebasejobs/rebase/internal/payload"
	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/schema"
)

// A batch is one claim statement and its result.
type batch struct {
	claim    *dispatch.Claim
	ahead    bool
	wanted   int
	parts    []part
	counted  bool // a claim of one task that obeys its limits
	isolated bool // a counted claim of an isolated job

	at      time.Time        // of the claim
	runAts  []time.Time      // of the jobs
	broken  []error          // of rows that cannot be read
	stop    claimsql.Stop    // set if a limit has cut a counted claim short
	wait    time.Duration    // until the next tokens
	resting map[string]int64 // lanes without tokens, and the microseconds until they have some
	listed  []rejected.Job   // in place of the jobs, if the variant only lists them
}

// newToken returns a random fence. It is positive and unique.
func newToken() int64 { return rand.Int64N(1<<63-1) + 1 }

// statement returns the claim statement for a batch. args are its own parameters, from $5 on.
func (k *Claimer) statement(v claimsql.Variant, b *batch, q *claimsql.Query, args ...any) pg.Statement {
	b.claim = &dispatch.Claim{Token: newToken()}
	st := v.Statement(q, append([]any{b.claim.Token, k.Worker, pg.Interval(time.Duration(k.Lease)), !b.ahead}, args...)...)
	st.Rows = func(rows pgx.Rows) error { return k.read(rows, b, v.Details) }
	if v.List {
		st.Rows = readListed(&b.listed)
	}
	return st
}

// variant returns the changes that the schema, the worker's options and the jobs that are set aside require now.
func (k *Claimer) variant() claimsql.Variant {
	k.d.Lock()
	defer k.d.Unlock()
	v := claimsql.Variant{Options: optionsOf(k.Features()), Except: k.aside.IDs(time.Now())}
	for _, t := range k.tasks {
		if t.MaxAttempts != 0 {
			v.Tasks, v.MaxAttempts = append(v.Tasks, t.Name), append(v.MaxAttempts, t.MaxAttempts)
		}
	}
	return v
}

func optionsOf(f *schema.Features) claimsql.Options {
	return claimsql.Options{Details: f.Details, Conditions: f.Conditions, Replacements: f.Replacements, Limits: f.Limits, DueIndex: f.DueIndex}
}

// round runs the statements in one transaction.
func (k *Claimer) round(statements ...pg.Statement) error {
	return k.session.Round(k.Base, k.Lease.Round(), statements...)
}

// read reads jobs. A row that cannot be read does not affect the others: its job is given back after the claim is committed.
func (k *Claimer) read(rows pgx.Rows, b *batch, details bool) error {
	n, readJob := max(min(b.wanted, aheadRows), 1), k.NewReader()
	columns := schema.ClaimColumnCount
	if details {
		columns += 2
	}
	b.claim.Attempts, b.runAts, b.broken = make([]dispatch.Attempt, 0, n), make([]time.Time, 0, n), nil
	for rows.Next() {
		if b.counted && len(b.claim.Attempts) == 0 {
			r := pg.NewRow(rows, columns)
			b.parts[0].share, b.stop, b.wait = int(r.Int()), claimsql.Stop(r.Text(nil)), pg.Microseconds(new(r.Int()))
			if raw := r.JSON(); raw != nil {
				if err := json.Unmarshal(raw, &b.resting); err != nil {
					return err
				}
			}
		}
		if rows.RawValues()[0] == nil {
			continue // the row contains only the reason
		}
		b.claim.Attempts = append(b.claim.Attempts, dispatch.Attempt{Ahead: b.ahead, Claim: b.claim})
		a := &b.claim.Attempts[len(b.claim.Attempts)-1]
		if details && rows.RawValues()[schema.ClaimColumnCount] != nil {
			r := pg.NewRow(rows, schema.ClaimColumnCount)
			a.Detailed, a.Parent, a.Conditions = true, r.Int(), r.JSON()
		}
		runAt, at, err := readJob(rows, a)
		if err != nil {
			b.broken = append(b.broken, err)
			a.Outcome = dispatch.Outcome{Kind: dispatch.Broken, Err: payload.ErrorText(err)}
		} else {
			b.at = at
		}
		b.runAts = append(b.runAts, runAt)
	}
	return rows.Err()
}

// claim sends the statements of a plan in one round.
func (k *Claimer) claim(p *plan) error {
	first, err := k.BeforeClaim(k.Base, k.session)
	if err != nil {
		return fmt.Errorf("claim: %w", err)
	}
	v, found := k.variant(), newFindings()
	batches, statements := k.statements(v, p)
	if p.probe {
		statements = append(statements, k.probe(v, found, p.tasks)...)
	}
	if len(p.search) > 0 {
		statements = append(statements, k.recent(v, found, p.search))
	}
	if err := k.send(batches, slices.Insert(statements, 0, first...)); err != nil {
		return err
	}
	if found.replaced {
		k.Seen()
	}
	k.claimed(p, batches, found)
	return nil
}

// send sends the statements as one transaction. The dispatcher gets the jobs when the reply to the commit has arrived.
func (k *Claimer) send(batches []*batch, statements []pg.Statement) error {
	if len(statements) == 0 {
		return nil
	}
	claims := make([]*dispatch.Claim, len(batches))
	for i, b := range batches {
		claims[i] = b.claim
	}
	sent := time.Now()
	k.d.Expecting(claims)
	if err := k.round(statements...); err != nil {
		if pg.IsLost(err) && !pg.IsUnsent(err) {
			k.Lost(sent, claims)
		}
		k.d.Forget(claims)
		return fmt.Errorf("claim: %w", err)
	}
	for _, b := range batches {
		b.claim.Server = k.session.Server()
		k.accepted(b)
	}
	k.d.Receive(sent, claims...)
	for _, b := range batches {
		for _, err := range b.broken {
			k.Log.Error("rebase: a row can't be read and is put aside", "error", err, "worker", k.Worker)
		}
	}
	return nil
}

// accepted removes the claimed jobs from those that are set aside.
func (k *Claimer) accepted(b *batch) {
	k.d.Lock()
	defer k.d.Unlock()
	for i := range b.claim.Attempts {
		a := &b.claim.Attempts[i]
		if k.aside.Len() > 0 {
			k.aside.Claimed(a.ID, a.Task)
		}
		if t := k.byName[a.Task]; t != nil {
			t.rejected = 0
		}
	}
}

// claimed updates the claimer's state after a claim, and plans the next claim or poll.
func (k *Claimer) claimed(p *plan, batches []*batch, found *findings) {
	k.d.Lock()
	defer k.d.Unlock()
	c, now := &k.claims, time.Now()
	took := now.Sub(found.sent)
	c.took += (took - c.took) / 5
	n, more, backlog := 0, k.learn(found), false // first, so that a lane leaves the line if the claim could not take its jobs
	for _, b := range batches {
		n += len(b.claim.Attempts)
		k.stopped(b, now)
	}
	for _, t := range p.tasks {
		more = more || k.searches(t) && t.line.len() > 0 || p.isolated != nil && t.isolatedDue()
		backlog = backlog || k.searches(t) && t.line.len() > len(found.lanes[t])
	}
	k.named = slices.DeleteFunc(k.named, func(t *task) bool { return t.rests() || t.line.len() == 0 && (p.isolated == nil || !t.isolated) })
	k.search.fresh = n == 0 && more
	c.few = n < p.room && !backlog && !k.search.fresh
	if n > 0 {
		k.foundJobs(now)
		c.most.Grow(n, took, k.Lease.Round(), 10*aheadRows)
	}
	k.afterClaim(p, n, more, now)
}

// foundJobs adapts the pauses to a claim that has found jobs.
func (k *Claimer) foundJobs(now time.Time) {
	c := &k.claims
	if k.sleep.locked || now.Sub(c.found) > awakeFor {
		c.claimGap = claimGap
	} else if c.few {
		c.claimGap = min(c.claimGap+claimGap/2, longClaimGap)
	}
	if k.poll.timed {
		k.rescues++
	}
	c.found, k.named, k.d.Alarm.Pause = now, nil, 0
}

// afterClaim plans what follows a claim of n jobs. more reports that lanes in the lines wait for a claim.
func (k *Claimer) afterClaim(p *plan, n int, more bool, now time.Time) {
	a, c := &k.d.Alarm, &k.claims
	unpolled := slices.ContainsFunc(p.tasks, func(t *task) bool { return t.unpolled && !t.rests() })
	switch {
	case p.resumed && !unpolled:
		k.resumed = more
	case more || len(k.named) > 0:
		a.ClaimAt = time.Time{}
	case n > 0 && k.sleep.locked && (n < p.room || n == 1):
		a.PollAt = time.Time{} // new jobs notify this worker, so a poll is enough to see what is left
	case n > 0:
		a.ClaimAt = time.Time{}
	case p.named:
		k.rest(now, true)
	case k.sleep.fast && now.Sub(c.found) < awakeFor && k.connection() != 0:
		a.ClaimAt = earliest(a.ClaimAt, now.Add(c.claimGap))
	default:
		a.PollAt = time.Time{}
	}
}

// One returns a statement that claims a single job for package rebasetest, and its claim: the next due job of the task or, if id
// is not 0, the job with this id, even if it is not due.
func (k *Claimer) One(task string, id int64) (*dispatch.Claim, pg.Statement) {
	b := &batch{wanted: 1}
	v := k.variant()
	v.Replacements = v.Replacements && id == 0
	st := k.statement(v, b, claimsql.ClaimOne, task, id)
	return b.claim, st
}
