package main

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/cluster"
)

// This file makes the cluster: from plain databases, or from a Citus.

const schema = `
create schema if not exists rebase_shop;
drop table if exists rebase_shop.orders;
create table rebase_shop.orders (customer bigint, id bigint, shipped boolean not null default false, primary key (customer, id))`

func onDatabases(ctx context.Context, urls []string, opts *rebase.Options, f func(*cluster.Cluster) error) error {
	var nodes []*cluster.Node
	for i, url := range urls {
		pool, err := pgxpool.New(ctx, url)
		if err != nil {
			return err
		}
		defer pool.Close()
		if _, err := pool.Exec(ctx, schema); err != nil {
			return err
		}
		nodes = append(nodes, &cluster.Node{Name: fmt.Sprint("server-", i+1), Pool: pool, Queue: rebase.New(pool, opts)})
	}
	// A shop that adds servers later stores the server of each customer instead of computing it.
	return f(cluster.New(nodes, func(_ context.Context, customer any) (string, error) {
		id, ok := customer.(int)
		if !ok || id < 0 {
			return "", fmt.Errorf("%v is not the id of a customer", customer)
		}
		return nodes[id%len(nodes)].Name, nil
	}))
}

func onCitus(ctx context.Context, url string, opts *rebase.Options, f func(*cluster.Cluster) error) error {
	pool, err := pgxpool.New(ctx, url)
	if err != nil {
		return err
	}
	defer pool.Close()
	if _, err := pool.Exec(ctx, schema+`; select create_distributed_table('rebase_shop.orders', 'customer')`); err != nil {
		return err
	}
	c := cluster.Citus(pool, "rebase_shop.orders", opts)
	defer c.Close()
	return f(c)
}
