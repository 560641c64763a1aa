package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/schema"
	"github.com/rebasejobs/rebase/internal/store/insert"
)

// Migrate gives each node its queue, and then admits the node. The entry in the roster is the last step, so Citus
// routes transactions only to nodes that have their ids and their subscriptions. Each step can be repeated.

// Migrate calls Queue.Migrate on all nodes, and creates the schema rebase_cluster. A new node gets the subscriptions of
// the home node, so that it loses no event before its first worker starts. If a node fails, Migrate continues with the
// others, and returns a *NodeError for each one that failed or is [Copied]. It is safe to call from several processes
// at the same time.
//
// After Migrate was called, Run also migrates the nodes that are added to Citus later.
func (c *Cluster) Migrate(ctx context.Context) error {
	c.migrates.Store(true)
	return c.migrate(ctx, func(member) bool { return true })
}

// migrate migrates the members for which wanted returns true.
func (c *Cluster) migrate(ctx context.Context, wanted func(member) bool) error {
	defer c.source.expire()
	c.source.expire()
	members, err := c.source.members(ctx)
	if members == nil {
		return &NodeError{Node: c.home.Name, Err: err}
	}
	home := sync.OnceValues(func() ([]entry, error) { return c.migrateHome(ctx) })
	errs := make([]error, len(members))
	each(members, func(i int, m member) {
		if i > 0 && wanted(m) {
			errs[i] = migrateQueue(ctx, m.Node)
		}
		switch roster, err := home(); {
		case err != nil && i == 0:
			errs[i] = err
		case err == nil && errs[i] == nil && wanted(m):
			errs[i] = c.admit(ctx, m, members, roster)
		}
		if errs[i] != nil {
			errs[i] = &NodeError{Node: m.Name, Err: errs[i]}
		}
	})
	return errors.Join(errs...)
}

func entered(roster []entry, name string) bool {
	return slices.ContainsFunc(roster, func(e entry) bool { return e.Name == name })
}

// migrateQueue gives up on a node that does not answer. A migration itself can take any time.
func migrateQueue(ctx context.Context, n *Node) error {
	short, cancel := context.WithTimeout(ctx, 15*time.Second)
	defer cancel()
	if err := n.Pool.Ping(short); err != nil {
		return err
	}
	return n.Queue.Migrate(ctx)
}

// migrateHome returns the roster.
func (c *Cluster) migrateHome(ctx context.Context) ([]entry, error) {
	if err := migrateQueue(ctx, c.home); err != nil {
		return nil, err
	}
	err := createOnce(ctx, c.home.Pool, "rebase_cluster.nodes", func(tx pgx.Tx) error {
		_, err := tx.Exec(ctx, createRosterSQL+schema.HandOverSQL("rebase_cluster", "rebase_cluster.nodes"))
		return err
	})
	if err == nil {
		err = c.source.prepare(ctx)
	}
	if err != nil {
		return nil, err
	}
	return readRoster(ctx, c.home.Pool)
}

// lockSQL takes the lock with the ASCII bytes of "cluster". With the settings, Citus leaves the roster a local table.
// Other servers ignore them.
const lockSQL = `
select pg_catalog.pg_advisory_xact_lock(x'636c7573746572'::bigint),
  pg_catalog.set_config('citus.enable_schema_based_sharding', 'off', true),
  pg_catalog.set_config('citus.use_citus_managed_tables', 'off', true)`

// existsSQL reads the catalog with the statement's snapshot, because the session's cache may be older than the lock.
const existsSQL = `
select exists (
  select from pg_catalog.pg_class c join pg_catalog.pg_namespace n on n.oid = c.relnamespace
  where n.nspname || '.' || c.relname = $1)`

// createOnce calls create unless the table exists. A role that does not own the table can therefore call it.
func createOnce(ctx context.Context, pool *pgxpool.Pool, table string, create func(pgx.Tx) error) error {
	err := pgx.BeginTxFunc(ctx, pool, pgx.TxOptions{IsoLevel: pgx.ReadCommitted}, func(tx pgx.Tx) error {
		if _, err := tx.Exec(ctx, lockSQL); err != nil {
			return err
		}
		var exists bool
		if err := tx.QueryRow(ctx, existsSQL, table).Scan(&exists); err != nil || exists {
			return err
		}
		return create(tx)
	})
	if err != nil {
		return fmt.Errorf("create %s: %w", table, err)
	}
	return nil
}

// firstIDSQL never lowers the sequence.
const firstIDSQL = `
select pg_catalog.setval('rebase.jobs_id_seq', $1::bigint)
from rebase.jobs_id_seq
where last_value < $1::bigint`

// strikeSQL deletes the old entry of a server that has returned under another name.
const strikeSQL = `
delete from rebase_cluster.nodes
where address = $1 and name <> all($2::text[])`

const enterSQL = `
insert into rebase_cluster.nodes (name, address)
values ($1, $2)
on conflict do nothing`

// admit gives a node its name. Unless the node is a copy or is in the roster, admit then prepares it, and enters it.
func (c *Cluster) admit(ctx context.Context, m member, members []member, roster []entry) error {
	if err := m.inherit(ctx, members); err != nil {
		return err
	}
	if err := m.identify(ctx, members); err != nil || entered(roster, m.Name) {
		return err
	}
	if m.firstID > 0 {
		if _, err := m.Pool.Exec(ctx, firstIDSQL, m.firstID); err != nil {
			return fmt.Errorf("set the ids of its jobs: %w", err)
		}
	}
	if err := c.copySubscriptions(ctx, m.Pool); err != nil {
		return fmt.Errorf("copy the subscriptions: %w", err)
	}
	// The entry comes last, because the next call skips a node that has one.
	if _, err := c.home.Pool.Exec(ctx, strikeSQL, m.address, namesOf(members)); err != nil {
		return fmt.Errorf("delete its former name from rebase_cluster.nodes: %w", err)
	}
	if _, err := c.home.Pool.Exec(ctx, enterSQL, m.Name, m.address); err != nil {
		return fmt.Errorf("enter it in rebase_cluster.nodes: %w", err)
	}
	return nil
}

const subscriptionsSQL = `select pg_catalog.array_agg(topic), pg_catalog.array_agg(task) from rebase.subscriptions`

// copySubscriptions leaves a database alone that has subscriptions of its own.
func (c *Cluster) copySubscriptions(ctx context.Context, to *pgxpool.Pool) error {
	var topics, tasks []string
	if err := to.QueryRow(ctx, subscriptionsSQL).Scan(&topics, &tasks); err != nil || topics != nil {
		return err
	}
	if err := c.home.Pool.QueryRow(ctx, subscriptionsSQL).Scan(&topics, &tasks); err != nil || topics == nil {
		return err
	}
	return pgx.BeginFunc(ctx, to, func(tx pgx.Tx) error { return insert.Subscribe(ctx, pg.Tx{Raw: tx}, topics, tasks) })
}
