//go:build unix

// A round deploys each slot once, and has every other kind of event. One slot has a blocked log during the round, and
// another one a slow log. The other events follow each other in a random order. Each of them begins when the workers have
// recovered from the previous one, because two outages without a gap would be one long outage.

package routine

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/child"
	"github.com/rebasejobs/rebase/internal/test/faults/torture/record"
)

// An event is the What of a note of the kind record.Fault.
type event string

const (
	deploy          event = "deploy"
	restart         event = "restart"
	restartInDeploy event = "restart during a deploy"
	cut             event = "cut"
	rewrite         event = "rewrite"          // of the table Key
	rewriteSteps    event = "rewrite of steps" // whose lock lasts until workflows resume
	blockedLog      event = "blocked log"
	slowLog         event = "slow log"
)

var events = []event{deploy, restart, restartInDeploy, cut, rewrite, rewriteSteps, blockedLog, slowLog}

// round runs the nth round. In every second round, beginning with the first, the blocked log stays blocked while its
// worker stops.
func (r *run) round(ctx context.Context, n int) error {
	order := r.random.Perm(len(r.fleet.slots))
	blocked := r.fleet.slots[order[0]]
	slow := r.fleet.slots[order[1]]
	other := r.fleet.slots[order[2]]
	if err := r.startLoops(ctx, n); err != nil {
		return err
	}
	r.awaitRecovery(ctx)
	began := time.Now()
	blocking, slowing := blockedMarker(r.dir, blocked.proc.Name), slowMarker(r.dir, slow.name)
	if err := errors.Join(blocking.set(), slowing.set()); err != nil {
		return err
	}
	if err := r.shuffledEvents(ctx, slow, other); err != nil {
		return err
	}
	r.awaitBlockedLease(ctx, blocked.proc.Name)
	r.happened(blockedLog, blocked.proc.Name, began)
	r.happened(slowLog, "", began)
	if n%2 == 1 {
		if err := blocking.clear(); err != nil {
			return err
		}
	}
	if err := r.cause(ctx, deploy, func() error { return r.deploy(ctx, blocked, nil) }); err != nil {
		return err
	}
	return errors.Join(slowing.clear(), overMarker(r.dir, n).set())
}

func (r *run) startLoops(ctx context.Context, round int) error {
	var items []rebase.Item
	for _, task := range append([]string{sharedTask}, slotNames...) {
		for _, s := range loopScripts(r.random, round) {
			items = append(items, s.item(task))
		}
	}
	return r.enqueue(ctx, items)
}

func (r *run) shuffledEvents(ctx context.Context, slow, other *slot) error {
	restartSoon := func(old string) error {
		if err := child.Pause(ctx, between(r.random, 0, shutdownTimeout/6)); err != nil {
			return err
		}
		return r.restart(ctx, restartInDeploy, old)
	}
	list := []struct {
		event event
		do    func() error
	}{
		{deploy, func() error { return r.deploy(ctx, slow, nil) }},
		{restartInDeploy, func() error { return r.deploy(ctx, other, restartSoon) }},
		{restart, func() error { return r.restart(ctx, restart, "") }},
		{cut, func() error { return r.cut(ctx) }},
		{rewrite, func() error { return r.rewriteAll(ctx) }},
		{rewriteSteps, func() error {
			defer r.awaitRecovery(ctx) // the workflows that it has met begin only after its end
			return r.rewrite(ctx, rewriteSteps, "steps", 1500*time.Millisecond)
		}},
	}
	for _, i := range r.random.Perm(len(list)) {
		if err := r.cause(ctx, list[i].event, list[i].do); err != nil {
			return err
		}
	}
	return nil
}

// cause calls do, and calls it again if its event has met no running work.
func (r *run) cause(ctx context.Context, e event, do func() error) error {
	for range 5 {
		r.awaitRecovery(ctx)
		from := time.Now().UnixMicro()
		if err := do(); err != nil {
			return fmt.Errorf("%s: %w", e, err)
		}
		notes := r.notes()
		met := slices.ContainsFunc(notes, func(n record.Note) bool {
			return n.Kind == record.Fault && event(n.What) == e && n.From >= from && metWork(notes, n)
		})
		if met || r.stuck {
			break
		}
	}
	return nil
}

// happened notes an event that ends now. process is its victim, or "" for all.
func (r *run) happened(e event, process string, from time.Time) {
	r.record.Add(record.Note{Kind: record.Fault, What: string(e), On: process, From: from.UnixMicro()})
}

const freshSQL = `select not exists (select from rebase.claims where locked_until < now() + $1::interval)`

// awaitRecovery waits until each current process has begun another step of a loop, and all leases are fresh.
func (r *run) awaitRecovery(ctx context.Context) {
	from := time.Now().UnixMicro()
	for _, s := range r.fleet.slots {
		r.await(ctx, "a step of a loop in "+s.proc.Name, func() bool {
			return slices.ContainsFunc(r.notes(), func(n record.Note) bool {
				return n.Kind == called && n.Process == s.proc.Name && n.At > from && shape(n.Task).loops()
			})
		})
	}
	r.await(ctx, "the renewal of all leases", func() bool { return r.holds(ctx, freshSQL, freshLease) })
}

// awaitBlockedLease waits until the log of the process has held one line for a whole lease.
func (r *run) awaitBlockedLease(ctx context.Context, process string) {
	r.await(ctx, "a line in the blocked log of "+process, func() bool {
		return slices.ContainsFunc(r.notes(), func(n record.Note) bool {
			isHeld := n.Kind == delayed && n.Process == process && event(n.What) == blockedLog
			return isHeld && time.Since(time.UnixMicro(n.At)) > lease
		})
	})
}

const handedOverSQL = `select not exists (select from rebase.jobs where status = 'running' and starts_with(locked_by, $1 || '-'))`

// deploy replaces the process of a slot, and waits until the old one holds no job. It does not wait for the end of that
// process, which may still wait for its log. Unless meanwhile is nil, deploy calls it with the old process's name.
func (r *run) deploy(ctx context.Context, s *slot, meanwhile func(old string) error) error {
	old := s.proc
	from := time.Now()
	if err := r.fleet.terminate(ctx, old); err != nil {
		return err
	}
	r.happened(deploy, old.Name, from)
	if err := r.fleet.start(s); err != nil {
		return err
	}
	if meanwhile != nil {
		if err := meanwhile(old.Name); err != nil {
			return err
		}
	}
	r.await(ctx, "the last job of "+old.Name, func() bool { return r.holds(ctx, handedOverSQL, old.Name) })
	return nil
}

// restart stops the server cleanly, and starts it again.
func (r *run) restart(ctx context.Context, e event, victim string) error {
	back := time.Now().Add(between(r.random, longestOutage/2, longestOutage))
	if err := r.server.Stop("fast"); err != nil {
		return err
	}
	from := time.Now()
	if err := child.Pause(ctx, time.Until(back)); err != nil {
		return err
	}
	r.happened(e, victim, from)
	defer r.pool.Reset()
	return r.server.Restart("fast") // it is down, so this starts it
}

// cut resets all connections of the workers. For a while, it then also cuts some of them between a commit and its reply.
func (r *run) cut(ctx context.Context) error {
	from := time.Now()
	for _, s := range r.fleet.slots {
		random := rand.New(rand.NewPCG(r.random.Uint64(), 3)) // a proxy makes one call at a time
		s.link.Cut()
		s.link.DropReplies(func([]byte) bool { return random.IntN(6) == 0 })
		defer s.link.DropReplies(nil)
	}
	err := child.Pause(ctx, longestOutage/2)
	r.happened(cut, "", from)
	return err
}

const tablesSQL = `
select relname::text
from pg_class
where relkind = 'r' and relnamespace = (select relnamespace from pg_class where oid = 'rebase.jobs'::regclass)
order by 1`

func (r *run) tables(ctx context.Context) ([]string, error) {
	rows, err := r.pool.Query(ctx, tablesSQL)
	if err != nil {
		return nil, err
	}
	return pgx.CollectRows(rows, pgx.RowTo[string])
}

func (r *run) rewriteAll(ctx context.Context) error {
	tables, err := r.tables(ctx)
	if err != nil {
		return err
	}
	for _, i := range r.random.Perm(len(tables)) {
		if err := r.rewrite(ctx, rewrite, tables[i], between(r.random, 0, 150*time.Millisecond)); err != nil {
			return err
		}
	}
	return nil
}

// rewriteSQL rewrites a table, because the default is volatile. As after REPACK (CONCURRENTLY), older snapshots then see
// an empty table. VACUUM FULL does not have that effect.
const rewriteSQL = `
alter table rebase.%[1]s add column rewritten float8 default random();
alter table rebase.%[1]s drop column rewritten`

// rewrite rewrites a table, and keeps its lock for a while, as the rewrite of a larger table would.
func (r *run) rewrite(ctx context.Context, e event, table string, hold time.Duration) error {
	return pgx.BeginFunc(ctx, r.pool, func(tx pgx.Tx) error {
		if _, err := tx.Exec(ctx, fmt.Sprintf(rewriteSQL, table)); err != nil {
			return fmt.Errorf("table %s: %w", table, err)
		}
		from := time.Now()
		err := child.Pause(ctx, hold)
		r.record.Add(record.Note{Kind: record.Fault, What: string(e), Key: table, From: from.UnixMicro()})
		return err
	})
}
