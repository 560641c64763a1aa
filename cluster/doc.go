// Package cluster runs one ordinary queue on each of several servers, and keeps the transactional enqueue. [New] is for
// an application that has several plain databases. [Citus] finds the nodes in the catalog of Citus.
//
// Begin each transaction on the node of its tenant, and enqueue into the queue of that node:
//
//	node, err := c.Node(ctx, order.Customer)
//	...
//	err = pgx.BeginFunc(ctx, node.Pool, func(tx pgx.Tx) error {
//		... // insert the order
//		_, err := Ship.EnqueueTx(ctx, node.Queue, tx, order, nil)
//		return err
//	})
//
// [Cluster.Run] runs a worker for each node. A node that is down stops no other node.
//
// A job stays on the node on which it was enqueued. Keys, sequences, families, rates, limits and pauses apply to one
// node. The package moves no data. To add and remove nodes, see
// https://github.com/rebasejobs/rebase/blob/main/docs/scaling.md.
//
// The package is experimental. Its throughput has never been measured with nodes on separate machines. Managed Citus
// and a failover of the coordinator are untested.
package cluster
