package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/bridge"
)

// A citus is the source for Citus. Each node of Citus accepts queries for all distributed tables, and never prepares a
// transaction that has begun on it. Its queue is therefore an ordinary one, in local tables.
//
// The source reads the catalog from the coordinator at most every five seconds, when it is asked. An old catalog is
// safe: a transaction on another node than that of its rows is slower, but its anchor keeps it atomic
// (citus_anchor.go).
type citus struct {
	coordinator *server
	table       string
	opts        rebase.Options
	maxAge      time.Duration
	hashes      hashes
	answered    atomic.Pointer[Node]      // the node that has answered askAny last
	unanswered  atomic.Pointer[time.Time] // when borrow last found no node that answers

	last    atomic.Pointer[reading] // nil until a reading has ended
	expired atomic.Bool
	reader  chan struct{} // holds one value while a goroutine reads the catalog

	mu sync.Mutex // guards the following fields
	// servers are the servers by their group; removed ones stay, because callers may still have their Node.
	servers map[int32]*server
	closed  bool
}

// A reading is the result of an attempt to read the catalog.
type reading struct {
	*catalog // the newest that could be read; nil if there is none
	members  []member
	err      error
	at       time.Time
}

// Citus returns a cluster with a queue on each node of Citus. It does no I/O.
//
// The pool must connect to the coordinator, which is the home node. table names a table that is distributed by hash,
// such as "orders" or "shop.orders". Each node's queue gets opts. If they name a schema other than "rebase", the
// cluster's calls return a *rebase.SchemaError.
//
// The other nodes get pools with the same configuration, and with the host and port from pg_dist_node. To use other
// addresses, change them in the pool's BeforeConnect.
//
// Enqueue through the Queue of a [Node]. Its calls in a transaction are atomic with your rows on any node. The SQL
// functions and queues from rebase.New are not.
func Citus(pool *pgxpool.Pool, table string, opts *rebase.Options) *Cluster {
	if pool == nil {
		panic("rebase: cluster.Citus: nil pool")
	}
	s := &citus{table: table, maxAge: 5 * time.Second, reader: make(chan struct{}, 1), servers: map[int32]*server{}}
	if opts != nil {
		s.opts = *opts
	}
	s.opts.Logger = cmp.Or(s.opts.Logger, slog.Default())
	s.coordinator = new(server)
	s.join(s.coordinator, 0, pool)
	if err := checkSchema(s.coordinator.node.Queue); err != nil {
		return newCluster(refused{s, err}, s.coordinator.node, s.opts.Logger)
	}
	return newCluster(s, s.coordinator.node, s.opts.Logger)
}

// join gives a server its queue.
func (s *citus) join(srv *server, group int32, pool *pgxpool.Pool) {
	opts := s.opts
	opts.Logger = opts.Logger.With("node", nameOf(group))
	srv.node = &Node{Name: nameOf(group), Pool: pool, Queue: rebase.New(pool, &opts)}
	bridge.Join(srv.node.Queue, &bridge.Node{
		Name:     srv.node.Name,
		Anchor:   func(ctx context.Context, tx pgx.Tx) error { return s.anchor(ctx, tx, srv.node) },
		IsMember: s.isMember,
	})
	s.servers[group] = srv
}

func (s *citus) isMember(config *pgconn.Config) bool {
	r := s.last.Load()
	return r != nil && leadsTo(config, r.members)
}

// nameOf uses the group, which stays the same when a standby replaces its primary.
func nameOf(group int32) string {
	if group == 0 {
		return "coordinator"
	}
	return fmt.Sprintf("group-%d", group)
}

func (s *citus) members(ctx context.Context) ([]member, error) {
	r := s.read(ctx, patience)
	return r.members, r.err
}

func (s *citus) expire() { s.expired.Store(true) }

// read returns a recent reading. If the previous one is usable, one caller waits for the coordinator, at most for the
// limit, and the others use the previous one.
func (s *citus) read(ctx context.Context, limit time.Duration) *reading {
	old := s.last.Load()
	switch {
	case old == nil || old.catalog == nil || old.members[0].state == Unmigrated || s.expired.Load():
		return s.await(ctx)
	case time.Since(old.at) < s.maxAge:
		return old
	}
	select {
	case s.reader <- struct{}{}:
		defer func() { <-s.reader }()
		return s.refresh(ctx, limit)
	default:
		return old
	}
}

// await waits until no other caller reads the catalog, and then reads it. It is called if the previous reading is
// missing, incomplete or expired.
func (s *citus) await(ctx context.Context) *reading {
	select {
	case s.reader <- struct{}{}:
		defer func() { <-s.reader }()
		s.expired.Store(false)
		return s.refresh(ctx, 15*time.Second)
	case <-ctx.Done():
		return cmp.Or(s.last.Load(), &reading{err: ctx.Err()})
	}
}

// refresh reads the catalog. After an error, the reading has the previous catalog. The caller holds s.reader.
func (s *citus) refresh(ctx context.Context, limit time.Duration) *reading {
	bounded, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	r := new(reading)
	if old := s.last.Load(); old != nil {
		*r = *old
	}
	c, err := readCatalog(bounded, s.coordinator.node.Pool, s.table, r.catalog)
	if err == nil {
		var members []member
		if members, err = s.connect(c); err == nil {
			r.catalog = c
			r.members = members
		}
	}
	if err == nil || ctx.Err() == nil || r.catalog == nil {
		// the end of the caller's context is no fault of the coordinator
		r.err = err
	}
	r.at = time.Now()
	s.last.Store(r)
	return r
}

// idBits is the number of bits of a job's id below the group of its node. Ids stay below 2^53 while groups are
// below 512.
const idBits = 44

// connect returns the members of a catalog, and opens the pools of new ones.
func (s *citus) connect(c *catalog) ([]member, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return nil, errors.New("the cluster is closed")
	}
	model := s.coordinator.node.Pool.Config()
	own := model.ConnConfig
	members := []member{{Node: s.coordinator.node, address: poolAddress(s.coordinator.node), state: c.stateOf(primary{})}}
	for _, p := range c.primaries {
		srv := s.servers[p.Group]
		if srv == nil {
			srv = new(server)
			pool, err := srv.open(model.Copy(), p)
			if err != nil {
				return nil, err
			}
			s.join(srv, p.Group, pool)
		}
		srv.moveTo(p)
		members = append(members, member{
			Node: srv.node, address: addressOf(p.Host, p.Port, own.Database), state: c.stateOf(p),
			firstID: int64(p.Group) << idBits, unsynced: !p.HasMetadata,
		})
	}
	return members, nil
}

// askAny calls ask until a member answers: first the one that answered last, then the others in random order, and the
// coordinator last. A node that hangs therefore delays only the calls of the first three seconds. Unmigrated nodes are
// not asked, because the application may be unable to reach them.
func (s *citus) askAny(ctx context.Context, members []member, ask func(context.Context, member) error) (err error) {
	order := slices.DeleteFunc(slices.Clone(members), func(m member) bool { return m.state == Unmigrated && m.Node != s.coordinator.node })
	rand.Shuffle(len(order), func(i, j int) { order[i], order[j] = order[j], order[i] })
	rank := map[*Node]int{s.coordinator.node: 1}
	rank[s.answered.Load()] = -1
	slices.SortStableFunc(order, func(a, b member) int { return rank[a.Node] - rank[b.Node] })
	for _, m := range order {
		short, cancel := context.WithTimeout(ctx, patience)
		err = ask(short, m)
		cancel()
		if err == nil {
			s.answered.Store(m.Node)
			return nil
		}
		if err = (&NodeError{Node: m.Name, Err: err}); isBadValue(err) || ctx.Err() != nil {
			break
		}
	}
	return err
}

func (s *citus) close() {
	s.mu.Lock()
	s.closed = true
	s.mu.Unlock()
	for _, srv := range s.servers { // the map does not change any more
		if srv != s.coordinator {
			srv.node.Pool.Close()
		}
	}
}
