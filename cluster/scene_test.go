package cluster_test

// A scene is a migrated cluster of two databases, and steps bring the second node into a state. For Citus, the
// scene writes the catalog into ordinary tables, so it needs no extension. TestCitus uses the real catalog.

import (
	"context"
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/cluster"
	"github.com/rebasejobs/rebase/dashboard"
	"github.com/rebasejobs/rebase/internal/test/faultnet"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// Plain databases also get the names of Citus, so that both kinds share the expected results.
const homeName, nodeName = "coordinator", "group-1"

type scene struct {
	t                 *testing.T
	citus             bool
	home, node        *harness.Rig
	homeProxy         *faultnet.Proxy
	drained, unlisted bool        // the node's entry in the list of plain databases
	connected         atomic.Bool // the cluster of Citus has tried to connect to the node

	cluster *cluster.Cluster // nil before open
	board   http.Handler
}

// In this catalog, each key is its own hash. The node has the shard of the positive keys.
const (
	hashSQL    = `create function pg_catalog.worker_hash(bigint) returns integer language sql as 'select $1::integer'`
	catalogSQL = `
set local allow_system_table_mods = on;
create table orders (id bigint);
create table rebase_cluster.anchors (id bigint);
create function pg_catalog.column_to_column_name(regclass, text) returns text language sql as 'select $2';
create table pg_catalog.pg_dist_local_group as select 0 as groupid;
create table pg_catalog.pg_dist_node as
  select groupid, 'localhost' as nodename, 1 as nodeport, 'primary' as noderole,
    true as isactive, true as hasmetadata, true as shouldhaveshards
  from generate_series(0, 1) groupid;
create table pg_catalog.pg_dist_partition (logicalrelid, partmethod, partkey) as
  values ('orders'::regclass, 'h', 'id'), ('rebase_cluster.anchors', 'h', 'id');
create table pg_catalog.pg_dist_shard (logicalrelid, shardid, shardminvalue, shardmaxvalue) as
  values ('orders'::regclass, 1, '-2147483648', '0'), ('orders', 2, '1', '2147483647'),
    ('rebase_cluster.anchors', 3, '-2147483648', '0'), ('rebase_cluster.anchors', 4, '1', '2147483647'),
    (null, 5, null, null); -- a reference table
create table pg_catalog.pg_dist_placement (shardid, groupid) as values (1, 0), (2, 1), (3, 0), (4, 1), (5, 1)`
)

func newScene(t *testing.T, citus bool) *scene {
	s := &scene{t: t, citus: citus, node: harness.NewRig(t)}
	s.home, s.homeProxy = harness.NewRig(t).Behind()
	require.NoError(t, s.ofDatabases().Migrate(t.Context()))
	if !citus {
		return s
	}
	if !harness.Ask[bool](s.home, `select current_setting('is_superuser')::boolean`) {
		t.Skip("only a superuser can create tables in pg_catalog")
	}
	s.home.Exec(catalogSQL)
	s.home.Exec(hashSQL)
	s.node.Exec(hashSQL)
	return s
}

func (s *scene) ofDatabases() *cluster.Cluster {
	nodes := []*cluster.Node{{Name: homeName, Pool: s.home.Pool, Queue: s.home.Q}}
	if !s.unlisted {
		nodes = append(nodes, &cluster.Node{Name: nodeName, Pool: s.node.Pool, Queue: s.node.Q, Drained: s.drained})
	}
	return cluster.New(nodes, func(context.Context, any) (string, error) { return nodeName, nil })
}

// ofCitus replaces the address in pg_dist_node with that of the node's database.
func (s *scene) ofCitus() *cluster.Cluster {
	coordinator := s.home.Another(func(config *pgxpool.Config) {
		config.BeforeConnect = func(_ context.Context, c *pgx.ConnConfig) error {
			if c.Port == 1 {
				s.connected.Store(true)
				*c = *s.node.Pool.Config().ConnConfig
			}
			return nil
		}
	})
	return cluster.Citus(coordinator.Pool, "orders", &rebase.Options{Logger: pgtest.Logger(s.t)})
}

// open creates the cluster and its dashboard, unless they exist.
func (s *scene) open() {
	switch {
	case s.cluster != nil:
		return
	case s.citus:
		s.cluster = s.ofCitus().Hurry()
	default:
		s.cluster = s.ofDatabases().Hurry()
	}
	s.t.Cleanup(s.cluster.Close)
	s.board = dashboard.NewCluster(s.cluster, nil)
}

// steps are the changes that lead to a state.
type steps []func(*scene)

// seen lets the cluster and the dashboard read the nodes before the next step.
func seen(s *scene) {
	s.open()
	untilStatus(s.home, s.cluster, homeName, is(cluster.Active, 0))
	s.get("/")
}

func seenDuringAnOutage(s *scene) {
	s.open()
	homeDown(s)
	require.Error(s.t, second(s.cluster.Status(s.t.Context())))
	s.homeProxy.Refuse(false)
	s.home.Pool.Reset()
}

func onHome(sql string) func(*scene) { return func(s *scene) { s.home.Exec(sql) } }
func onNode(sql string) func(*scene) { return func(s *scene) { s.node.Exec(sql) } }

func inCatalog(assignments string) func(*scene) {
	return onHome(`update pg_dist_node set ` + assignments + ` where groupid = 1`)
}

// counted stores the count of a process that has seen the node drained.
func counted(left int) func(*scene) {
	return func(s *scene) {
		s.home.Exec(`update rebase_cluster.nodes set jobs_left = $1 where name = $2`, left, nodeName)
	}
}

func withJob(s *scene)       { s.node.Enqueue("t", &rebase.EnqueueOptions{Delay: time.Hour}) }
func withoutSchema(s *scene) { s.node = harness.NewRigOn(s.t, pgtest.Empty(s.t)) }
func withoutShards(s *scene) {
	s.home.Exec(`update pg_dist_placement set groupid = 0 where shardid <> 5`)
}
func notAdmitted(s *scene)  { s.home.Exec(`delete from rebase_cluster.nodes where name = $1`, nodeName) }
func admitted(s *scene)     { s.home.Exec(`insert into rebase_cluster.nodes values ($1, 'new')`, nodeName) }
func sameDatabase(s *scene) { s.node = s.home.Another(nil) }
func homeDown(s *scene)     { harness.Kill(s.homeProxy) }

func nodeDown(s *scene) {
	node, proxy := s.node.Behind()
	harness.Kill(proxy)
	s.node = node
}

// copyOfHome gives the node the identity that a copy of the home node has.
func copyOfHome(s *scene) {
	id := harness.Ask[string](s.home, `select id::text from rebase.node`)
	s.node.Exec(`update rebase.node set id = $1::text::uuid, name = $2`, id, homeName)
}

func drained(s *scene) {
	s.drained = true
	if s.citus {
		inCatalog(`shouldhaveshards = false`)(s)
		withoutShards(s)
	}
}

func removed(s *scene) {
	s.unlisted = true
	if s.citus {
		withoutShards(s)
		s.home.Exec(`delete from pg_dist_node where groupid = 1`)
	}
}
