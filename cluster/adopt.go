package cluster

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/bridge"
)

// Adopting a copy deletes the jobs and schedules that it has from its original, and gives it an identity of its own, in
// one transaction. Producers may already have enqueued into the copy, so only rows up to a *cut* are deleted: a time
// that is known to be before the copy was made. If work after the cut remains, the operator must state that time.

func init() {
	bridge.Adopt = func(ctx context.Context, c any, a bridge.Adoption) (bridge.Adopted, error) {
		return c.(*Cluster).adopt(ctx, a)
	}
}

func (c *Cluster) adopt(ctx context.Context, a bridge.Adoption) (result bridge.Adopted, err error) {
	members, err := c.source.members(ctx)
	if members == nil {
		return result, &NodeError{Node: c.home.Name, Err: err}
	}
	i := slices.IndexFunc(members, func(m member) bool { return m.Name == a.Node })
	if i < 0 {
		return result, &NodeError{Node: a.Node, Err: errNoSuchNode{}}
	}
	err = pgx.BeginTxFunc(ctx, members[i].Pool, pgx.TxOptions{IsoLevel: pgx.ReadCommitted}, func(tx pgx.Tx) (err error) {
		result, err = members[i].discard(ctx, tx, members, a)
		return err
	})
	if err != nil {
		return result, &NodeError{Node: a.Node, Err: err}
	}
	if a.DryRun {
		return result, nil
	}
	return result, c.migrate(ctx, func(m member) bool { return m.Name == a.Node })
}

// discard holds the row of rebase.node from the start, so a second call finds that the node is no longer a copy.
func (m member) discard(ctx context.Context, tx pgx.Tx, members []member, a bridge.Adoption) (result bridge.Adopted, err error) {
	if _, err := tx.Exec(ctx, `select from rebase.node for update`); err != nil {
		return result, err
	}
	own, err := readIdentity(ctx, tx)
	if err != nil {
		return result, err
	}
	k := own.compare(ctx, m, members)
	result.Original = k.original
	switch {
	case k.original == "":
		return result, bridge.ErrNoCopy
	case k.twin == nil && own.copyAs != m.Name:
		return result, fmt.Errorf("node %q does not answer, so it is unknown whether it has the jobs", k.original)
	}
	cut, err := m.cut(ctx, tx, k.twin, a.CopiedAt)
	if err != nil {
		return result, err
	}
	var oldest *time.Time
	if err := tx.QueryRow(ctx, divideSQL, cut).Scan(&result.Jobs, &result.Schedules, &result.Kept, &oldest); err != nil {
		return result, err
	}
	if oldest != nil && a.CopiedAt.IsZero() {
		return result, fmt.Errorf("node %q lacks %d of its jobs and schedules, the oldest from %s. They are new, or that node has deleted them. "+
			"Pass --copied-at with the time at which the copy was made or promoted", k.original, result.Kept, oldest.UTC().Format(time.RFC3339Nano))
	}
	if a.DryRun {
		return result, nil
	}
	return result, erase(ctx, tx, m.Name, cut)
}

// cut returns the latest time that is known to be before the copy was made. twin and stated may be zero.
func (m member) cut(ctx context.Context, tx pgx.Tx, twin *Node, stated time.Time) (cut time.Time, err error) {
	var now time.Time
	if err := tx.QueryRow(ctx, `select pg_catalog.clock_timestamp()`).Scan(&now); err != nil {
		return cut, err
	}
	if stated.After(now) {
		return cut, &rebase.PayloadError{Field: "--copied-at", Reason: fmt.Sprintf("%s is in the future: the time on node %q is %s",
			stated.UTC().Format(time.RFC3339Nano), m.Name, now.UTC().Format(time.RFC3339Nano))}
	}
	if m.state == Unmigrated && stated.IsZero() { // no transaction has been routed to it
		return now, nil
	}
	cut = stated
	if twin == nil {
		return cut, nil
	}
	for _, table := range []string{"rebase.schedules", "rebase.jobs"} {
		cut, err = newestShared(ctx, tx, twin, table, cut)
		if err != nil {
			return cut, fmt.Errorf("compare %s with node %q: %w", table, twin.Name, err)
		}
	}
	return cut, nil
}

// newestShared returns the creation time of the newest row that both databases have, or since if there is no later one.
func newestShared(ctx context.Context, tx pgx.Tx, twin *Node, table string, since time.Time) (time.Time, error) {
	idType := map[string]string{"rebase.schedules": "text", "rebase.jobs": "bigint"}[table]
	const page = `fetch 10000 from newest`
	if _, err := tx.Exec(ctx, `declare newest cursor for select id::text, created_at from `+table+` order by created_at desc`); err != nil {
		return since, err
	}
	sharedSQL := `
select pg_catalog.max(t.created_at)
from rows from (pg_catalog.unnest($1::text[]), pg_catalog.unnest($2::timestamptz[])) c (id, created_at)
join ` + table + ` t on t.id = c.id::` + idType + ` and t.created_at = c.created_at`
	var shared *time.Time
	for shared == nil {
		var ids []string
		var times []time.Time
		var id string
		var at time.Time
		rows, _ := tx.Query(ctx, page, pgx.QueryExecModeExec) // ForEachRow returns the error
		_, err := pgx.ForEachRow(rows, []any{&id, &at}, func() error {
			ids = append(ids, id)
			times = append(times, at)
			return nil
		})
		if err != nil {
			return since, err
		}
		if ids == nil {
			break
		}
		if err := twin.Pool.QueryRow(ctx, sharedSQL, ids, times).Scan(&shared); err != nil {
			return since, err
		}
	}
	if shared != nil && shared.After(since) {
		since = *shared
	}
	_, err := tx.Exec(ctx, `close newest`)
	return since, err
}

// divideSQL counts the work on both sides of the cut. Declared schedules do not count, because workers declare them
// again.
const divideSQL = `
select pg_catalog.count(*) filter (where job and created_at <= $1), pg_catalog.count(*) filter (where not job and created_at <= $1),
  pg_catalog.count(*) filter (where created_at > $1), pg_catalog.min(created_at) filter (where created_at > $1)
from (
  select true, created_at from rebase.jobs where finished_at is null or dead
  union all
  select false, created_at from rebase.schedules where not declared
  union all
  select true, created_at from rebase.replacements) work (job, created_at)`

// erase also deletes finished jobs, which Retention.Archive would otherwise get twice. The next pass deletes the jobs'
// details.
func erase(ctx context.Context, tx pgx.Tx, name string, cut time.Time) error {
	var b pgx.Batch
	b.Queue(`delete from rebase.replacements where created_at <= $1`, cut)
	b.Queue(`delete from rebase.jobs where created_at <= $1`, cut)
	b.Queue(`delete from rebase.schedules where created_at <= $1 or declared`, cut)
	b.Queue(`delete from rebase.claims c where not exists (select from rebase.jobs j where j.id = any(c.ids))`)
	b.Queue(`update rebase.node set id = default, name = $1, copy_as = null`, name)
	return tx.SendBatch(ctx, &b).Close()
}
