package cluster_test

import (
	"context"
	"fmt"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/cluster"
	"github.com/rebasejobs/rebase/internal/test/harness"
)

// bookInOrder keeps a sequence in order while its tenant moves. docs/scaling.md tells users to copy it.
//
// ledgers (customer, node) is a distributed table with a row for each customer. It stores the node of the
// customer's sequence, which changes only while the sequence is empty.
func bookInOrder(ctx context.Context, c *cluster.Cluster, customer int64, entry any) error {
	best, err := c.Node(ctx, customer)
	if err != nil {
		return err
	}
	sequence := fmt.Sprint("ledger:", customer)
	for node, done := best, false; err == nil && !done; {
		err = pgx.BeginFunc(ctx, node.Pool, func(tx pgx.Tx) error {
			var stored string
			err := tx.QueryRow(ctx, `select node from ledgers where customer = $1 for update`, customer).Scan(&stored)
			if err != nil {
				return err
			}
			if stored != node.Name { // begin again on the stored node
				node, err = c.Named(ctx, stored)
				return err
			}
			var busy bool
			err = tx.QueryRow(ctx, `select exists (select from rebase.conditions where sequence = $1 and place is not null)`, sequence).Scan(&busy)
			if err != nil {
				return err
			}
			if node != best && !busy { // the sequence is empty, so it follows its tenant
				node = best
				_, err = tx.Exec(ctx, `update ledgers set node = $2 where customer = $1`, customer, best.Name)
				return err
			}
			done = true
			_, err = node.Queue.EnqueueTx(ctx, tx, "book", entry, &rebase.EnqueueOptions{Sequence: sequence})
			return err
		})
	}
	return err
}

// The first entries cannot end before the shard has moved and later entries were enqueued.
func testStoredNode(t *testing.T, url string) {
	c := newCitus(t, url, 2)
	c.home.Exec(`create table ledgers (customer bigint primary key, node text not null)`)
	c.home.Exec(`select create_distributed_table('ledgers', 'customer', colocate_with => 'orders')`)
	in, customer := c.migrated(), c.customerOn(1)
	c.home.Exec(`insert into ledgers values ($1, 'coordinator')`, customer)
	moved, booked := make(chan struct{}), make(chan string, 4)
	start(t, in, func(node *cluster.Node, w *rebase.Worker) {
		w.Register("book", func(ctx context.Context, job *rebase.Job) error {
			if node.Name == "group-1" {
				select {
				case <-moved:
				case <-ctx.Done():
				}
			}
			booked <- fmt.Sprintf("%s on %s", job.Payload, node.Name)
			return nil
		}, nil)
	})
	require.NoError(t, bookInOrder(t.Context(), in, customer, 1))
	c.move(customer, 1, 2)
	c.untilOn(in, customer, "group-2")
	require.NoError(t, bookInOrder(t.Context(), in, customer, 2))
	close(moved)
	c.home.Until(func() bool { return harness.Ask[int](c.rigs[0], `select count(place) from rebase.conditions`) == 0 }, "the sequence is empty")
	require.NoError(t, bookInOrder(t.Context(), in, customer, 3))
	for _, want := range []string{"1 on group-1", "2 on group-1", "3 on group-2"} {
		require.Equal(t, want, harness.Await(t, booked))
	}
}
