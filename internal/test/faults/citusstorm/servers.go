//go:build unix

package main

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/rebasejobs/rebase/internal/test/child"
	"github.com/rebasejobs/rebase/internal/test/pgserver"
)

// A citus is a list of private servers. The first one is the coordinator, and the index of each is its group until the coordinator crashes.
type citus []server

type server struct {
	*pgserver.Server
	pool *pgxpool.Pool
}

var settings = map[string]string{
	"shared_preload_libraries": "citus,pg_stat_statements", "citus.enable_statistics_collection": "off", "citus.recover_2pc_interval": "2s",
	"citus.node_conninfo":       "sslmode=disable", // the servers may run as a user without a home directory
	"max_prepared_transactions": "300", "max_worker_processes": "32", "shared_buffers": "128MB",
}

const shopSQL = `
create extension pg_stat_statements;
create table orders (customer bigint, id bigint, primary key (customer, id));
create table effects (customer bigint, id bigint);
select create_distributed_table('orders', 'customer'), create_distributed_table('effects', 'customer', colocate_with => 'orders')`

// startCitus starts the coordinator and the nodes, and creates the shop's tables. Close the result also after an error.
func startCitus(ctx context.Context, nodes int) (c citus, err error) {
	for range 1 + nodes {
		if err := c.add(ctx); err != nil {
			return c, err
		}
	}
	_, err = c[0].pool.Exec(ctx, shopSQL)
	return c, err
}

// start starts a server, and appends it. standbyOf is a port, or 0.
func (c *citus) start(ctx context.Context, standbyOf int) (server, error) {
	pgserver.UnsetEnvironment()
	s, err := pgserver.Start(ctx, pgserver.Config{Settings: settings, Durable: true, StandbyOf: standbyOf})
	if err != nil {
		return server{}, err
	}
	pool, err := pgxpool.New(ctx, s.URL("postgres"))
	if err != nil {
		return server{}, errors.Join(err, s.Close())
	}
	*c = append(*c, server{s, pool})
	return server{s, pool}, nil
}

// clone promotes a standby of a group to a new group, which takes half of its shards. It holds writes during the promotion, as the manual
// demands: Citus 14.0 blocks only writes through the coordinator, and loses those that begin on a node.
func (c *citus) clone(ctx context.Context, group int, writes sync.Locker) error {
	port := (*c)[group].Port()
	s, err := c.start(ctx, port)
	if err != nil {
		return err
	}
	if err := child.Until(ctx, s.pool, "the standby streams", `select exists (select from pg_stat_wal_receiver where status = 'streaming')`); err != nil {
		return err
	}
	if err := c.call(ctx, `citus_add_clone_node('127.0.0.1', $1, '127.0.0.1', $2)`, s.Port(), port); err != nil {
		return err
	}
	writes.Lock()
	defer writes.Unlock()
	return c.call(ctx, `citus_promote_clone_and_rebalance((select nodeid from pg_dist_node where nodeport = $1))`, s.Port())
}

// add starts a server and adds it to the catalog.
func (c *citus) add(ctx context.Context) error {
	s, err := c.start(ctx, 0)
	if err != nil {
		return err
	}
	if _, err := s.pool.Exec(ctx, `create extension citus`); err != nil {
		return err
	}
	if len(*c) == 1 {
		return c.call(ctx, `citus_set_coordinator_host('127.0.0.1', $1)`, s.Port())
	}
	return c.call(ctx, `citus_add_node('127.0.0.1', $1)`, s.Port())
}

// call calls a function in a new session of the coordinator, because old sessions keep connections to servers that have crashed.
func (c citus) call(ctx context.Context, function string, args ...any) error {
	conn, err := pgx.Connect(ctx, c[0].URL("postgres"))
	if err != nil {
		return err
	}
	defer conn.Close(ctx)
	if _, err := conn.Exec(ctx, `select `+function, args...); err != nil {
		return fmt.Errorf("%s: %w", function, err)
	}
	return nil
}

func (c *citus) close() {
	for _, s := range *c {
		s.pool.Close()
		_ = s.Close() // its guard also ends it
	}
}
