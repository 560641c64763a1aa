package main

// This file is the shop, which is the same for both kinds of clusters.

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/cluster"
)

// An Order belongs to a customer, whose id determines its server.
type Order struct{ Customer, ID int }

const (
	ShipOrder rebase.Task[Order]    = "cluster-ship-order"
	Report    rebase.Task[struct{}] = "cluster-report"
)

// run starts a worker for each node, and sells.
func run(ctx context.Context, c *cluster.Cluster, out io.Writer) error {
	if err := c.Migrate(ctx); err != nil {
		return err
	}
	say, reported := log.New(out, "", 0).Printf, make(chan string, 1)
	c.Schedule(rebase.Schedule{ID: "cluster-report", Every: time.Second, Task: string(Report)})
	working, stop := context.WithCancel(ctx)
	stopped := make(chan error)
	go func() {
		stopped <- c.Run(working, func(node *cluster.Node) *rebase.Worker {
			worker := rebase.NewWorker(node.Queue, nil)
			ShipOrder.Handle(worker, ship(node), nil)
			Report.Handle(worker, func(context.Context, *rebase.Job, struct{}) error {
				select {
				case reported <- node.Name:
				default: // the program shows only the first slot
				}
				return nil
			}, nil)
			return worker
		})
	}()
	err := sell(ctx, c, say)
	if err == nil {
		select {
		case name := <-reported:
			say("The schedule fired on %s.", name)
		case <-ctx.Done():
			err = ctx.Err()
		}
	}
	stop()
	return errors.Join(err, <-stopped)
}

// sell places an order for each of six customers, and waits until it is shipped.
func sell(ctx context.Context, c *cluster.Cluster, say func(string, ...any)) error {
	for customer := 1; customer <= 6; customer++ {
		node, err := c.Node(ctx, customer)
		if err != nil {
			return err
		}
		id, err := place(ctx, node, Order{Customer: customer, ID: 100 + customer})
		if err != nil {
			return err
		}
		job, err := node.Queue.Wait(ctx, id)
		if err != nil {
			return err
		}
		say("Customer %d is on %s: job %d has %s.", customer, node.Name, id, job.Status)
	}
	return nil
}

// place commits the order and its job on one node.
func place(ctx context.Context, node *cluster.Node, o Order) (id int64, err error) {
	err = pgx.BeginFunc(ctx, node.Pool, func(tx pgx.Tx) error {
		if _, err := tx.Exec(ctx, `insert into rebase_shop.orders (customer, id) values ($1, $2)`, o.Customer, o.ID); err != nil {
			return err
		}
		job, err := ShipOrder.EnqueueTx(ctx, node.Queue, tx, o, nil)
		id = job.ID
		return err
	})
	return id, err
}

// ship returns the handler of one node. With Citus, a missing order can become visible later, so it is an error.
func ship(node *cluster.Node) func(context.Context, *rebase.Job, Order) error {
	return func(ctx context.Context, job *rebase.Job, o Order) error {
		return pgx.BeginFunc(ctx, node.Pool, func(tx pgx.Tx) error {
			tag, err := tx.Exec(ctx, `update rebase_shop.orders set shipped = true where customer = $1 and id = $2`, o.Customer, o.ID)
			if err != nil {
				return err
			}
			if tag.RowsAffected() == 0 {
				return fmt.Errorf("order %d is not visible", o.ID)
			}
			return job.CompleteTx(ctx, tx)
		})
	}
}
