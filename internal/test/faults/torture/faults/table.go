//go:build unix

// What sessions of other people do to the queue's tables: hold snapshots, rows and whole
// tables, vacuum, move schedules by hand. No lease may be lost by it, except those of the
// rows that were locked.

package faults

import (
	"context"
	"math/rand/v2"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

// PausedLane contains the backlog of a run, whose jobs never start.
const PausedLane = "paused"

// Active is the condition that a job is unfinished, and not part of the backlog.
const Active = `finished_at is null and lane <> '` + PausedLane + `'`

// hold runs sql in a transaction that then stays open for d, and returns what it returned.
func (a *Adversary) hold(ctx context.Context, level pgx.TxIsoLevel, sql string, d time.Duration) (ids []int64, err error) {
	tx, err := a.Direct.BeginTx(ctx, pgx.TxOptions{IsoLevel: level})
	if err != nil {
		return nil, err
	}
	defer func() {
		undo, cancel := withoutEnd(ctx)
		defer cancel()
		_ = tx.Rollback(undo) // the server may have ended it
	}()
	if _, err := tx.Exec(ctx, "set local lock_timeout = '2s'"); err != nil {
		return nil, err
	}
	rows, err := tx.Query(ctx, sql)
	if err != nil {
		return nil, err
	}
	if ids, err = pgx.CollectRows(rows, pgx.RowTo[int64]); err != nil {
		return nil, err
	}
	await(ctx, d)
	return ids, nil
}

func (a *Adversary) snapshot(ctx context.Context, r *rand.Rand) (string, error) {
	_, err := a.hold(ctx, pgx.RepeatableRead, "select count(*) from rebase.jobs", between(r, 2*time.Second, 8*time.Second))
	return struck("tables", err)
}

// rowLocks holds jobs, pending and running, for less than a lease or for more. Their
// leases may run out: no worker can renew them, and no worker can take them.
func (a *Adversary) rowLocks(ctx context.Context, r *rand.Rand) (string, error) {
	ids, err := a.hold(ctx, pgx.ReadCommitted, `
select id from rebase.jobs
where `+Active+`
order by random()
limit 20
for update skip locked`, between(r, 200*time.Millisecond, a.Lease*3/2))
	if len(ids) == 0 {
		return "", err
	}
	var list strings.Builder
	for _, id := range ids {
		list.WriteString(strconv.FormatInt(id, 10) + " ")
	}
	return list.String(), err
}

// claimLocks holds the ledger.
func (a *Adversary) claimLocks(ctx context.Context, r *rand.Rand) (string, error) {
	_, err := a.hold(ctx, pgx.ReadCommitted, "select token from rebase.claims for update skip locked", between(r, 200*time.Millisecond, a.Lease*3/2))
	return struck("tables", err)
}

// tableLock stops all workers.
func (a *Adversary) tableLock(ctx context.Context, r *rand.Rand) (string, error) {
	table := []string{"jobs", "claims", "workers"}[r.IntN(3)]
	return struck("server", a.lockTable(ctx, table, between(r, 200*time.Millisecond, a.Lease*3/2)))
}

func (a *Adversary) lockTable(ctx context.Context, table string, d time.Duration) error {
	return pgx.BeginFunc(ctx, a.Direct, func(tx pgx.Tx) error {
		if _, err := tx.Exec(ctx, "set local lock_timeout = '2s'"); err != nil {
			return err
		}
		if _, err := tx.Exec(ctx, "lock table rebase."+table+" in access exclusive mode"); err != nil {
			return err
		}
		await(ctx, d)
		return nil
	})
}

// fullPool takes all connections of the enqueuers' pool.
func (a *Adversary) fullPool(ctx context.Context, r *rand.Rand) (string, error) {
	short, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	var taken []*pgxpool.Conn
	defer func() {
		for _, c := range taken {
			c.Release()
		}
	}()
	for range a.Pool.Config().MaxConns {
		c, err := a.Pool.Acquire(short)
		if err != nil {
			break
		}
		taken = append(taken, c)
	}
	await(ctx, between(r, 200*time.Millisecond, 2*time.Second))
	return "app", nil
}

func (a *Adversary) vacuum(ctx context.Context, r *rand.Rand) (string, error) {
	table := []string{"jobs", "claims", "workers"}[r.IntN(3)]
	_, err := a.Direct.Exec(ctx, "vacuum (analyze) rebase."+table)
	return struck("tables", err)
}

// rewind moves schedules back by hand, so that slots of the past fire, those that have
// fired already excepted.
func (a *Adversary) rewind(ctx context.Context, r *rand.Rand) (string, error) {
	_, err := a.Direct.Exec(ctx, `
update rebase.schedules
set next_slot = date_trunc('minute', now()) - $1 * interval '1 minute', next_run_at = date_trunc('minute', now()) - $1 * interval '1 minute'
where random() < 0.3`, 1+r.IntN(10))
	return struck("tables", err)
}
