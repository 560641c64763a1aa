package database

import (
	"errors"
	"io"
	"time"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/cluster"
)

// A Cluster is several databases, each with the time limit of a DB.
type Cluster struct {
	*cluster.Cluster
	Citus   bool
	opened  []*DB
	timeout time.Duration
}

// Citus returns the cluster that has this coordinator. It does no I/O.
func Citus(coordinator *DB, table string, log io.Writer) *Cluster {
	return &Cluster{cluster.Citus(coordinator.Pool.Pool, table, &rebase.Options{Logger: logger(log)}), true, []*DB{coordinator}, coordinator.timeout}
}

// Plain returns the cluster of plain databases with these names. It does no I/O.
func Plain(names []string, databases []*DB) *Cluster {
	var nodes []*cluster.Node
	for i, d := range databases {
		nodes = append(nodes, &cluster.Node{Name: names[i], Pool: d.Pool.Pool, Queue: d.Queue})
	}
	return &Cluster{cluster.New(nodes, nil), false, databases, databases[0].timeout}
}

// DB returns the connection to a node.
func (c *Cluster) DB(n *cluster.Node) *DB { return newDB(n.Queue, c.timeout) }

// Close closes all connections.
func (c *Cluster) Close() {
	c.Cluster.Close()
	for _, d := range c.opened {
		d.Pool.Pool.Close()
	}
}

// ByNode splits the error of Cluster.Migrate by the names of the nodes.
func ByNode(err error) map[string]error {
	list := []error{err}
	if all, ok := errors.AsType[joined](err); ok && errors.Unwrap(err) == nil {
		list = all.Unwrap()
	}
	failed := map[string]error{}
	for _, one := range list {
		if e, ok := errors.AsType[*cluster.NodeError](one); ok {
			failed[e.Node] = e.Err
		}
	}
	return failed
}
