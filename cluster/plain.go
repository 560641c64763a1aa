package cluster

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"strconv"
	"sync/atomic"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/bridge"
	"github.com/rebasejobs/rebase/internal/payload"
	"github.com/rebasejobs/rebase/internal/pg/dial"
)

// A plain is a fixed list of databases that do not know each other. Finding a node needs no database, so it works while
// any node is down.
type plain struct {
	list   []member
	placer func(context.Context, any) (string, error)
	first  atomic.Pointer[[]entry] // the first roster that was read
}

// New returns a cluster of plain databases. It does no I/O. place returns the name of the node that has the rows of a
// key. If place is nil, Node returns an error.
//
// The first node is the home node, and must be the same in all processes. It stores the names of the nodes, and fires
// the schedules of [Cluster.Schedule]. New panics if there is no node, if a name is invalid or repeated, or if a node
// has no pool or the queue of another pool. If a queue has another schema than "rebase", the cluster's calls return a
// *rebase.SchemaError.
func New(nodes []*Node, place func(ctx context.Context, key any) (string, error)) *Cluster {
	if len(nodes) == 0 {
		panic("rebase: cluster.New: no nodes")
	}
	p := &plain{placer: place}
	for i, n := range nodes {
		if err := p.add(n); err != nil {
			panic(fmt.Sprintf("rebase: cluster.New: node %d: %v", i, err))
		}
	}
	for _, n := range nodes {
		if err := checkSchema(n.Queue); err != nil {
			return newCluster(refused{p, err}, n, loggerOf(n.Queue))
		}
	}
	isMember := func(config *pgconn.Config) bool { return leadsTo(config, p.list) }
	for _, n := range nodes {
		bridge.Join(n.Queue, &bridge.Node{Name: n.Name, IsMember: isMember})
	}
	return newCluster(p, nodes[0], loggerOf(nodes[0].Queue))
}

func (p *plain) add(n *Node) error {
	if n == nil || n.Pool == nil {
		return errors.New("it has no pool")
	}
	if reason := payload.CheckNode(n.Name); reason != "" {
		return fmt.Errorf("the name %q is invalid: %s", n.Name, reason)
	}
	if n.Queue == nil {
		n.Queue = rebase.New(n.Pool, &rebase.Options{Logger: slog.Default().With("node", n.Name)})
	}
	if pool, _ := bridge.Queue(n.Queue); pool.Pool != n.Pool {
		return fmt.Errorf("the queue of %q uses another pool", n.Name)
	}
	for i, other := range p.list {
		if other.Name == n.Name {
			return fmt.Errorf("node %d also has the name %q", i, n.Name)
		}
	}
	m := member{Node: n, address: poolAddress(n), state: Active}
	if n.Drained {
		m.state = Drained
	}
	p.list = append(p.list, m)
	return nil
}

// poolAddress returns the address of the node's pool. If it is unknown, the result still differs from that of other nodes,
// because the roster takes equal addresses for one server.
func poolAddress(n *Node) string {
	config := n.Pool.Config()
	if dial.Check(config) != nil {
		return "unknown/" + n.Name
	}
	return addressOf(config.ConnConfig.Host, config.ConnConfig.Port, config.ConnConfig.Database)
}

func addressOf(host string, port uint16, database string) string {
	return net.JoinHostPort(host, strconv.Itoa(int(port))) + "/" + database
}

func (p *plain) place(ctx context.Context, key any) (string, error) {
	if p.placer == nil {
		return "", errors.New("New was called without the function place")
	}
	return p.placer(ctx, key)
}

// firstRoster returns the first roster that it was called with. A node that was entered later belongs to a newer list,
// which is being deployed.
func (p *plain) firstRoster(roster []entry) []entry {
	p.first.CompareAndSwap(nil, &roster)
	return *p.first.Load()
}

func (p *plain) members(context.Context) ([]member, error) { return p.list, nil }
func (p *plain) prepare(context.Context) error             { return nil }
func (p *plain) expire()                                   {}
func (p *plain) close()                                    {}
