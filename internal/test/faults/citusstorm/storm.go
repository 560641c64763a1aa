//go:build unix

package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/rebasejobs/rebase/cluster"
	"github.com/rebasejobs/rebase/internal/bridge"
	"github.com/rebasejobs/rebase/internal/test/child"
)

// The storm spreads its events evenly over the orders. Producers continue during an event, until the next one is due.

// An event is a fault or a change of the cluster.
type event struct {
	name string
	do   func(context.Context) error
}

func (c *citus) events(s *shop) []event {
	crash := func(i int) event {
		return event{fmt.Sprint("crash server ", i), func(context.Context) error { return (*c)[i].Restart("immediate") }}
	}
	const move = `citus_move_shard_placement((
		select min(shardid) from pg_dist_shard join pg_dist_placement using (shardid) where logicalrelid = 'orders'::regclass and groupid = 2),
		'127.0.0.1', $1, '127.0.0.1', $2, 'force_logical')`
	return []event{
		crash(1), crash(2), crash(0), crash(1),
		{"add server 3", c.add},
		{"move a shard from 2 to 3", func(ctx context.Context) error { return c.call(ctx, move, (*c)[2].Port(), (*c)[3].Port()) }},
		crash(2),
		{"drain server 1", func(ctx context.Context) error {
			return c.call(ctx, `citus_drain_node('127.0.0.1', $1, 'force_logical')`, (*c)[1].Port())
		}},
		crash(3),
		{"remove server 1 when it has no jobs", func(ctx context.Context) error {
			if err := s.until(ctx, "group-1", cluster.Drained); err != nil {
				return err
			}
			return c.call(ctx, `citus_remove_node('127.0.0.1', $1)`, (*c)[1].Port())
		}},
		{"clone server 2 as server 4", func(ctx context.Context) error { return c.clone(ctx, 2, &s.writes) }},
		crash(2),
		{"adopt server 4", func(ctx context.Context) error { return s.adopt(ctx, (*c)[4]) }},
		crash(3), crash(4),
	}
}

// adopt discards the jobs of a clone, when the cluster has reported it.
func (s *shop) adopt(ctx context.Context, clone server) error {
	var name string
	if err := clone.pool.QueryRow(ctx, `select 'group-' || groupid from pg_dist_local_group`).Scan(&name); err != nil {
		return err
	}
	if err := s.until(ctx, name, cluster.Copied); err != nil {
		return err
	}
	result, err := bridge.Adopt(ctx, s.Cluster, bridge.Adoption{Node: name})
	fmt.Printf("        discarded %d unfinished jobs of %s\n", result.Jobs, result.Original)
	return err
}

// until waits until Status reports the state for a node, with no jobs left.
func (s *shop) until(ctx context.Context, name string, state cluster.State) error {
	for {
		all, _ := s.Status(ctx) // the coordinator may be recovering
		if slices.ContainsFunc(all, func(n cluster.Status) bool { return n.Name == name && n.State == state && n.Left == 0 }) {
			return nil
		}
		if err := child.Pause(ctx, time.Second); err != nil {
			return err
		}
	}
}

func storm(ctx context.Context, orders int, anchor bool) error {
	c, err := startCitus(ctx, 2)
	defer c.close()
	if err != nil {
		return err
	}
	s, err := openShop(ctx, c, true, anchor)
	if err != nil {
		return err
	}
	defer s.stop()
	events, began := c.events(s), time.Now()
	for i := range len(events) + 1 {
		done := make(chan error, 1)
		n := orders*(i+1)/(len(events)+1) - orders*i/(len(events)+1)
		s.sell(ctx, n, func(sold int) {
			if sold == max(n/10, 1) && i < len(events) {
				go func() { done <- events[i].do(ctx) }()
			}
		})
		if i < len(events) && ctx.Err() == nil {
			if err := <-done; err != nil {
				return fmt.Errorf("%s: %w", events[i].name, err)
			}
			fmt.Printf("%4.0f s  %s\n", time.Since(began).Seconds(), events[i].name)
		}
	}
	return errors.Join(settle(ctx, c), s.audit(ctx, c))
}

// audit compares the orders with the jobs of all servers, including the removed one, and with the effects.
func (s *shop) audit(ctx context.Context, c citus) error {
	var failed error
	count := func(into map[int64]int, s server, sql string) (n int) {
		s.pool.Reset()
		rows, _ := s.pool.Query(ctx, sql) // CollectRows returns the error
		ids, err := pgx.CollectRows(rows, pgx.RowTo[int64])
		failed = errors.Join(failed, err)
		for _, id := range ids {
			into[id]++
		}
		return len(ids)
	}
	orders, jobs, effects := map[int64]int{}, map[int64]int{}, map[int64]int{}
	count(orders, c[0], `select id from orders`)
	count(effects, c[0], `select id from effects`)
	var byServer []int
	for _, s := range c {
		byServer = append(byServer, count(jobs, s, `select (payload ->> 'ID')::bigint from rebase.jobs`))
	}
	faults := map[string]int{}
	for id := range s.next.Load() + 1 {
		_, confirmed := s.confirmed.Load(id)
		for fault, found := range map[string]bool{
			"confirmed order lost": confirmed && orders[id] == 0, "order without its job": jobs[id] < orders[id], "job without its order": jobs[id] > orders[id],
			"effect missing": effects[id] < jobs[id], "effect doubled": effects[id] > 1,
		} {
			if found {
				faults[fault]++
			}
		}
	}
	fmt.Printf("%d orders, jobs by server %v, %d effects, %d attempts before the order was visible, violations: %d %v\n",
		len(orders), byServer, len(effects), s.invisible.Load(), len(faults), faults)
	if len(faults) > 0 {
		return errors.Join(failed, errors.New("promises were broken"))
	}
	return failed
}
