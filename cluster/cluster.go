package cluster

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/bridge"
	"github.com/rebasejobs/rebase/internal/schema"
)

// A Cluster has the rules that are the same for all kinds of nodes. Its source knows the nodes and the routes: plain.go
// for a list of databases, and citus.go for Citus. The first node is the home node. It stores the roster (roster.go),
// and fires the schedules of the cluster.

// A Node is a database and its queue.
type Node struct {
	// Name identifies the node in logs, metrics and the command line. It has 1 to 63 letters, digits, dots, hyphens and
	// underscores, and begins with a letter or a digit. Citus has the nodes "coordinator", "group-1", "group-2" and so
	// on.
	Name string
	// Pool leads to the node. Begin transactions on it, also in the node's handlers.
	Pool *pgxpool.Pool
	// Queue is the queue on Pool. If it is nil, New sets it to a queue with default options, whose log messages have
	// the field node. Give the Logger of your own queue such a field.
	Queue *rebase.Queue
	// Drained marks a node for New that has no tenants left and will be removed. The cluster runs and reports its
	// remaining jobs. Citus ignores this field; see Status.State.
	Drained bool
}

// A Cluster is a set of nodes. It is safe for concurrent use.
type Cluster struct {
	source source
	home   *Node
	log    *slog.Logger
	every  time.Duration // the time between two checks of the nodes

	migrates atomic.Bool // Migrate was called, so Run migrates added nodes

	mu        sync.Mutex // guards the following fields
	schedules []rebase.Schedule
	run       *run // nil unless Run is running
}

// A source knows the nodes of a cluster and the node of each key.
type source interface {
	// members returns the nodes, the home node first. After an error, it also returns the last list that it knew.
	members(ctx context.Context) ([]member, error)
	// place returns the name of the key's node.
	place(ctx context.Context, key any) (string, error)
	// prepare creates the source's own tables on the home node.
	prepare(ctx context.Context) error
	// expire makes the next call of members read the list again.
	expire()
	close()
}

// A database has one roster, so its node is always the queue in the schema "rebase".

// refused is the source of a cluster with another schema. It has no members, so no call reaches a database.
type refused struct {
	source
	err error
}

func (r refused) members(context.Context) ([]member, error)  { return nil, r.err }
func (r refused) place(context.Context, any) (string, error) { return "", r.err }

// checkSchema returns a *rebase.SchemaError if the queue cannot be that of a node.
func checkSchema(q *rebase.Queue) error {
	if q.Schema() == "rebase" {
		return nil
	}
	return (*rebase.SchemaError)(schema.NameError(q.Schema(), `a cluster works only in the schema "rebase"`))
}

// A member is a node that the source lists.
type member struct {
	*Node
	address  string
	state    State
	firstID  int64 // the smallest id of the node's new jobs; 0 if the nodes share their range
	unsynced bool  // Citus keeps no metadata on the node, so the node has no distributed tables
}

func namesOf(members []member) []string {
	names := make([]string, len(members))
	for i, m := range members {
		names[i] = m.Name
	}
	return names
}

// leadsTo reports whether a connection with the configuration goes to one of the members.
func leadsTo(config *pgconn.Config, members []member) bool {
	address := addressOf(config.Host, config.Port, config.Database)
	return slices.ContainsFunc(members, func(m member) bool { return m.address == address })
}

// patience limits a query that only reports on a node.
const patience = 3 * time.Second

func newCluster(s source, home *Node, log *slog.Logger) *Cluster {
	return &Cluster{source: s, home: home, log: log, every: 5 * time.Second}
}

// Node returns the node of a key, such as the id of a customer.
//
// With Citus, the key is a value of the table's distribution column: an integer, a string or a UUID. For other values,
// Node returns a *KeyError. The answer can be five seconds old. It is the coordinator if the key's node has not been
// migrated yet. Transactions are atomic on every node.
func (c *Cluster) Node(ctx context.Context, key any) (*Node, error) {
	name, err := c.source.place(ctx, key)
	if err != nil {
		return nil, fmt.Errorf("rebase: cluster: find the node of a key: %w", err)
	}
	return c.Named(ctx, name)
}

// Named returns the node with the name, or a *NodeError that matches rebase.ErrNotFound. To find a job after its tenant
// has moved, store the name of its node with its id.
func (c *Cluster) Named(ctx context.Context, name string) (*Node, error) {
	nodes, err := c.Nodes(ctx)
	if err != nil {
		return nil, err
	}
	if i := slices.IndexFunc(nodes, func(n *Node) bool { return n.Name == name }); i >= 0 {
		return nodes[i], nil
	}
	return nil, &NodeError{Node: name, Err: errNoSuchNode{}}
}

// Nodes returns the nodes that have a queue, including those that are down or drained. The first one is the home node.
// While the coordinator of Citus is down, Nodes returns the last list that it has read, and an error only if there is
// none.
func (c *Cluster) Nodes(ctx context.Context) ([]*Node, error) {
	members, err := c.source.members(ctx)
	var nodes []*Node
	for _, m := range members {
		if m.state != Unmigrated {
			nodes = append(nodes, m.Node)
		}
	}
	if nodes == nil {
		return nil, &NodeError{Node: c.home.Name, Err: cmp.Or(err, errUnmigrated())}
	}
	return nodes, nil
}

// Close closes the pools that Citus has opened. It does not close the pools that you have passed. Call it after Run has
// returned.
func (c *Cluster) Close() { c.source.close() }

// each calls f for all elements at the same time, so that a node that hangs delays no other.
func each[T any](list []T, f func(i int, v T)) {
	var calls sync.WaitGroup
	for i, v := range list {
		calls.Go(func() { f(i, v) })
	}
	calls.Wait()
}

func loggerOf(q *rebase.Queue) *slog.Logger {
	_, log := bridge.Queue(q)
	return log
}
