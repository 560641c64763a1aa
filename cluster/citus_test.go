package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/cluster"
	"github.com/rebasejobs/rebase/internal/bridge"
	"github.com/rebasejobs/rebase/internal/test/harness"
)

// The parts run one after the other, because each database takes a background worker of each server.
func TestCitus(t *testing.T) {
	t.Parallel()
	url := citusURL(t)
	for name, test := range map[string]func(*testing.T, string){
		"each call is atomic with remote rows, and only with the anchor":   testAtomicity,
		"one queue needs the documented trigger, and is then atomic":       testOneQueue,
		"a transaction on the node of its tenant prepares nothing":         testLocal,
		"keys of each type find the node of their shard":                   testRoutes,
		"bad keys, tables and pools get typed errors":                      testBadInput,
		"jobs follow a shard move, an added and a removed node":            testLife,
		"a node follows its new address":                                   testNewAddress,
		"keys find their nodes while the coordinator hangs":                testCoordinatorHangs,
		"a node without shards works while another node is down":           testBorrowedAnchor,
		"the features work with rows on both nodes":                        testFeatures,
		"a batch ends atomically with rows on another node":                testBatch,
		"the documented grants are enough":                                 testGrants,
		"the anchors belong to the owner of the queue":                     testOwner,
		"nodes migrate after an older binary has migrated the coordinator": testLeftovers,
		"migrations work where Citus manages local tables":                 testManagedTables,
		"an outage of another node uses no attempt":                        testRemoteOutage,
		"enqueues are atomic if only the coordinator is reachable":         testOnlyCoordinator,
		"a node without metadata gets no transactions and is reported":     testNoMetadata,
		"a node with the jobs of another group is a copy":                  testUnnamedCopy,
		"the preconditions are checked":                                    testPreconditions,
		"a blocking move stops no other tenant with separate anchors":      testSeparateAnchors,
		"a sequence on a stored node keeps its order during moves":         testStoredNode,
	} {
		t.Run(name, func(t *testing.T) { test(t, url) })
	}
}

// doomed writes an order, calls f, and commits. The local commit fails, because another serializable transaction has overtaken it.
func doomed(ctx context.Context, node *cluster.Node, customer int64, note string, f func(pgx.Tx) error) error {
	const conflict = `insert into conflicts select count(*) from conflicts`
	serializable := pgx.TxOptions{IsoLevel: pgx.Serializable}
	return pgx.BeginTxFunc(ctx, node.Pool, serializable, func(tx pgx.Tx) error {
		return pgx.BeginTxFunc(ctx, node.Pool, serializable, func(other pgx.Tx) error {
			return errors.Join(second(tx.Exec(ctx, `insert into orders values ($1, $2)`, customer, note)), f(tx),
				second(tx.Exec(ctx, conflict)), second(other.Exec(ctx, conflict)))
		})
	})
}

// Guarantee 1. Without the anchor, the order remains although the commit has failed.
func testAtomicity(t *testing.T, url string) {
	c := newCitus(t, url, 2)
	remote := c.customerOn(2)
	for name, r := range map[string]*harness.Rig{"coordinator": c.home, "group-1": c.rigs[0]} {
		r.Exec(`create table conflicts (n bigint)`)
		for anchored, want := range map[bool]int{true: 0, false: 1} {
			node, err := c.migrated().Named(t.Context(), name)
			require.NoError(t, err)
			if !anchored {
				bridge.Join(node.Queue, new(bridge.Node))
			}
			for callName, call := range calls {
				note := fmt.Sprintf("%s on %s, anchor: %t", callName, name, anchored)
				err := inHandler(t, node.Queue, func(ctx context.Context, job *rebase.Job, other int64) error {
					return doomed(ctx, node, remote, note, func(tx pgx.Tx) error { return call(ctx, node.Queue, tx, job, other) })
				})
				failure, ok := errors.AsType[*pgconn.PgError](err)
				require.True(t, ok && failure.Code == "40001", "%s: %v", note, err)
				require.Equal(t, want, harness.Ask[int](c.home, `select count(*) from orders where note = $1`, note), note)
			}
		}
	}
}

// Guarantee 1, without package cluster.
func testOneQueue(t *testing.T, url string) {
	c := newCitus(t, url, 2)
	r := c.home
	require.NoError(t, r.Q.Migrate(t.Context()))
	r.Exec(`create table conflicts (n bigint)`)
	ordersWithoutJob := func(note string) int {
		err := doomed(t.Context(), &cluster.Node{Pool: r.Pool}, c.customerOn(2), note, func(tx pgx.Tx) error {
			return second(r.Q.EnqueueTx(t.Context(), tx, "t", nil, nil))
		})
		require.ErrorContains(t, err, "SQLSTATE 40001")
		return harness.Ask[int](r, `select count(*) from orders where note = $1`, note)
	}
	require.Equal(t, 1, ordersWithoutJob("without the trigger"))
	require.Contains(t, r.RequireSchemaError(r.Q.Check(t.Context())).Reason, "no trigger two_phase")
	require.Contains(t, r.RequireSchemaError(r.Worker(nil).Run(t.Context())).Reason, "no trigger two_phase")

	manual, err := os.ReadFile(harness.Document("docs/scaling.md"))
	require.NoError(t, err)
	r.Exec(string(regexp.MustCompile("create table public.anchor [^`]*").Find(manual)))
	require.Zero(t, ordersWithoutJob("with the trigger"))
	require.NoError(t, r.Q.Check(t.Context()))
	id := r.Enqueue("t", nil)
	r.Drain(map[string]rebase.Handler{"t": harness.Succeed})
	r.Ends(id, rebase.StatusSucceeded)
}

func testLocal(t *testing.T, url string) {
	c := newCitus(t, url, 2)
	in := c.migrated()
	start(t, in, nil)
	for group := 1; group <= 2; group++ {
		r, customer := c.rigs[group-1], c.customerOn(group)
		id := c.order(c.untilOn(in, customer, fmt.Sprint("group-", group)), customer, "t", nil)
		require.EqualValues(t, group, id>>44, "an id names its node")
		r.Ends(id, rebase.StatusSucceeded)
		require.Zero(t, harness.Ask[int](r, `select count(*) from pg_dist_transaction`))
		require.NoError(t, r.Q.Check(t.Context()), "the anchors replace the trigger two_phase")
	}
}

type tenantID [16]byte

func testRoutes(t *testing.T, url string) {
	for keyType, key := range map[string]func(i int) any{
		"smallint":         func(i int) any { return int8(-i) },
		"varchar(9)":       func(i int) any { return new(fmt.Sprint("ü'", i)) },
		`text collate "C"`: func(i int) any { return fmt.Sprint("k", i) },
		"uuid": func(i int) any {
			return []any{[16]byte{byte(i)}, pgtype.UUID{Bytes: [16]byte{byte(i)}, Valid: true}, tenantID{byte(i)}}[i%3]
		},
	} {
		c := newCitus(t, url, 2)
		c.home.Exec(`create table "My Table" (key ` + keyType + `)`)
		c.home.Exec(`select create_distributed_table('"My Table"', 'key', shard_count => 6, colocate_with => 'none')`)
		in := c.clusterOf(c.home.Pool, `public."My Table"`)
		require.NoError(t, in.Migrate(t.Context()))
		for i := range 30 {
			node, err := in.Node(t.Context(), key(i))
			require.NoError(t, err)
			want := harness.Ask[string](c.home, `select 'group-' || groupid from pg_dist_placement
				where shardid = get_shard_id_for_distribution_column('"My Table"', $1::`+keyType+`)`, key(i))
			require.Equal(t, want, node.Name, "%s %v", keyType, key(i))
			c.order(node, 1, "t", nil)
		}
		require.Equal(t, 1024, harness.Ask[int](c.home, `select count(*) from rebase_cluster.anchors`), "an anchor adds no row")
	}
}

func testBadInput(t *testing.T, url string) {
	c := newCitus(t, url, 2)
	c.home.Exec(`create table single (key int); select create_distributed_table('single', 'key', shard_count => 1, colocate_with => 'none')`)
	for table, want := range map[string]string{"missing": "does not exist", `a"; b`: "does not exist", "pg_class": "does not distribute", "single": "two shards"} {
		err := c.clusterOf(c.home.Pool, table).Migrate(t.Context())
		require.ErrorAs(t, err, new(*rebase.SchemaError), table)
		require.ErrorContains(t, err, want)
	}
	require.ErrorContains(t, c.clusterOf(c.rigs[0].Pool, "orders").Migrate(t.Context()), "must lead to the coordinator")
	early := c.cluster()
	require.ErrorContains(t, second(early.Node(t.Context(), 1)), "has not been migrated")
	c.migrated()
	require.NoError(t, second(early.Node(t.Context(), "1")))
	for _, key := range []any{nil, "x", "1\x00", 1.5, struct{}{}, "99999999999999999999"} {
		require.ErrorAs(t, second(early.Node(t.Context(), key)), new(*cluster.KeyError), "%v", key)
	}
}

func testLife(t *testing.T, url string) {
	c := newCitus(t, url, 1)
	customer := c.customerOn(1)
	first, producer := c.migrated(), c.cluster()
	c.home.Exec(`insert into rebase.subscriptions (topic, task) values ('paid', 'elsewhere')`)
	old := c.untilOn(producer, customer, "group-1")
	c.order(old, customer, "t", &rebase.EnqueueOptions{Delay: time.Hour})

	c.on(2, `citus_add_node(%s)`)
	c.move(customer, 1, 2)
	require.Contains(t, untilStatus(c.home, producer, "group-2", is(cluster.Unmigrated, 0)).Problem(), "Migrate")
	meanwhile := c.order(c.untilOn(producer, customer, "coordinator"), customer, "t", nil)

	start(t, first, nil) // migrates the new node
	c.home.Ends(meanwhile, rebase.StatusSucceeded)
	c.rigs[1].Ends(c.order(c.untilOn(producer, customer, "group-2"), customer, "t", nil), rebase.StatusSucceeded)
	require.Equal(t, 1, harness.Ask[int](c.rigs[1], `select count(*) from rebase.subscriptions`))

	c.on(1, `citus_drain_node(%s, 'block_writes')`)
	untilStatus(c.home, producer, "group-1", is(cluster.Drained, 1))
	c.rigs[0].Ends(c.order(old, customer, "t", nil), rebase.StatusSucceeded) // an old answer is safe
	untilStored(c.home, "group-1", 1)
	c.on(1, `citus_remove_node(%s)`)
	require.Contains(t, untilStatus(c.home, c.cluster(), "group-1", is(cluster.Removed, 1)).Problem(), "left: 1")
	c.home.Until(func() bool { return harness.Ask[int](c.rigs[0], `select count(*) from rebase.workers`) == 0 }, "its worker has stopped")
	untilHealth(c.home, first, "group-1: The node at ", "group-2: ok")

	c.on(1, `citus_add_node(%s, groupid => 1)`) // keeps its name
	untilStatus(c.home, producer, "group-1", is(cluster.Active, 0))
	c.on(1, `citus_remove_node(%s)`)
	c.on(1, `citus_add_node(%s)`)
	untilStatus(c.home, producer, "group-3", is(cluster.Active, 0))
	untilStatus(c.home, producer, "group-1", is("", 0))
	c.rigs[0].Exec(`update rebase.jobs set run_at = now() where finished_at is null; notify rebase_jobs`)
	c.home.Until(func() bool { return c.rigs[0].Count(`status <> 'succeeded'`) == 0 }, "the job that was left has run")
}

// A standby that replaces its primary has another address in the same group.
func testNewAddress(t *testing.T, url string) {
	c := newCitus(t, url, 2)
	in, customer := c.migrated(), c.customerOn(1)
	node := c.untilOn(in, customer, "group-1")
	_, proxy := c.rigs[0].Behind()
	c.readdress(in, 1, proxy.Addr())
	require.Same(t, node, c.untilOn(in, customer, "group-1"))
	conn, err := node.Pool.Acquire(t.Context())
	require.NoError(t, err)
	defer conn.Release()
	require.Equal(t, proxy.Addr(), conn.Conn().PgConn().Conn().RemoteAddr().String())
}

func testCoordinatorHangs(t *testing.T, url string) {
	c := newCitus(t, url, 2)
	c.migrated()
	behind, proxy := c.home.Behind()
	config := behind.Pool.Config()
	config.ConnConfig.Database = c.name
	in := c.clusterOf(open(t, config).Pool, "orders")
	start(t, in, nil)
	untilHealth(c.home, in, "coordinator: ok")
	proxy.BlackHole(true)
	t.Cleanup(func() { harness.Kill(proxy) })
	untilHealth(c.home, in, "coordinator: rebase: ", "group-1: ok", "group-2: ok")
	for group := 1; group <= 2; group++ {
		customer := c.customerOn(group)
		c.rigs[group-1].Ends(c.order(c.untilOn(in, customer, fmt.Sprint("group-", group)), customer, "t", nil), rebase.StatusSucceeded)
	}
	ready, body := health(in, "/ready")
	require.True(t, ready, body)
}

func testBorrowedAnchor(t *testing.T, url string) {
	c := newCitus(t, url, 2)
	in := c.migrated()
	for down := 1; down <= 2; down++ { // the second one has answered last
		_, proxy := c.rigs[down-1].Behind()
		harness.Kill(proxy)
		c.readdress(in, down, proxy.Addr())
		node, err := in.Named(t.Context(), "coordinator")
		require.NoError(t, err)
		for range 10 {
			require.NoError(t, pgx.BeginFunc(t.Context(), node.Pool, func(tx pgx.Tx) error {
				return second(node.Queue.EnqueueTx(t.Context(), tx, "t", nil, nil))
			}))
		}
		c.readdress(in, down, net.JoinHostPort(c.at[down].Host, fmt.Sprint(c.at[down].Port)))
	}
}

// readdress changes the address of a group on the coordinator, and waits until the cluster has read it.
func (c *citus) readdress(in *cluster.Cluster, group int, address string) {
	host, port, err := net.SplitHostPort(address)
	require.NoError(c.t, err)
	c.home.Exec(`update pg_dist_node set nodename = $1, nodeport = $2::text::integer where groupid = $3`, host, port, group)
	untilStatus(c.home, in, fmt.Sprint("group-", group), func(s cluster.Status) bool { return s.Address == address+"/"+c.name })
}

func testFeatures(t *testing.T, url string) {
	c := newCitus(t, url, 2)
	in, r, here, there := c.migrated(), c.rigs[0], c.customerOn(1), c.customerOn(2)
	write := func(ctx context.Context, tx pgx.Tx, note string) error {
		return second(tx.Exec(ctx, `insert into orders values ($1, $3), ($2, $3)`, here, there, note))
	}
	approved := rebase.Signal[int]("approved")
	stop := start(t, in, func(_ *cluster.Node, w *rebase.Worker) {
		w.Register("flow", func(ctx context.Context, job *rebase.Job) error {
			if _, err := rebase.StepTx(ctx, job, "charge", func(ctx context.Context, tx pgx.Tx) (int, error) { return 1, write(ctx, tx, "step") }); err != nil {
				return err
			}
			_, _, err := approved.Await(ctx, job, time.Hour)
			return err
		}, nil)
	})
	node := c.untilOn(in, here, "group-1")
	flow := c.order(node, there, "flow", nil)
	for _, opts := range []*rebase.EnqueueOptions{
		{Children: []rebase.Item{{Task: "t"}, {Task: "t"}}}, {Sequence: "s"}, {Sequence: "s"}, {After: []int64{flow}},
		{IdempotencyKey: "r", Replace: true}, {IdempotencyKey: "r", Replace: true}, {IdempotencyKey: "u", UniqueFor: time.Hour}, {Lane: "l"},
	} {
		c.order(node, there, "t", opts)
	}
	require.NoError(t, pgx.BeginFunc(t.Context(), node.Pool, func(tx pgx.Tx) error {
		return errors.Join(write(t.Context(), tx, "signal"), approved.SendTx(t.Context(), node.Queue, tx, flow, 1))
	}))
	r.Until(func() bool { return r.Count(`status <> 'succeeded'`) == 0 }, "all jobs have succeeded")
	require.Equal(t, 2, harness.Ask[int](c.home, `select count(*) from orders where note = 'step'`))
	stop()
	require.NoError(t, inArchive(r, node.Queue, func(ctx context.Context, tx pgx.Tx) error { return write(ctx, tx, "archive") }))
}

func testGrants(t *testing.T, url string) {
	c := newCitus(t, url, 2)
	c.migrated()
	role := c.name
	c.home.Exec(`create role ` + role + ` login`)
	t.Cleanup(func() { c.home.Exec(`drop owned by ` + role + `; drop role ` + role) })
	c.home.Exec(`grant all on orders to ` + role)
	c.home.Exec(documented(t, "scaling.md", "cluster", role))
	for _, r := range append(c.rigs, c.home) {
		r.Exec(`set local citus.enable_ddl_propagation = off; ` + documented(t, "operations/database.md", "worker", role))
	}
	config := c.home.Pool.Config()
	config.AfterConnect = func(ctx context.Context, conn *pgx.Conn) error { return second(conn.Exec(ctx, `set role `+role)) }
	in := c.clusterOf(open(t, config).Pool, "orders")
	require.NoError(t, in.Migrate(t.Context()), "nothing is left to migrate")
	start(t, in, nil)
	customer := c.customerOn(1)
	c.rigs[1].Ends(c.order(c.untilOn(in, c.customerOn(2), "group-2"), customer, "t", nil), rebase.StatusSucceeded)
	c.on(1, `citus_drain_node(%s, 'block_writes')`)
	untilStored(c.home, "group-1", 0)
}

func testOwner(t *testing.T, url string) {
	c := newCitus(t, url, 2)
	owner := c.name
	c.home.Exec(`create role ` + owner)
	t.Cleanup(func() { c.home.Exec(`drop owned by ` + owner + ` cascade; drop role ` + owner) })
	c.home.Exec(`set local citus.enable_ddl_propagation = off; create schema rebase authorization ` + owner)
	config := c.home.Pool.Config()
	config.AfterConnect = func(ctx context.Context, conn *pgx.Conn) error { return second(conn.Exec(ctx, `set role `+owner)) }
	require.NoError(t, open(t, config).Q.Migrate(t.Context()))
	c.migrated() // as a superuser
	for _, r := range append(c.rigs, c.home) {
		require.Equal(t, owner, harness.Ask[string](r, `
			select relowner::regrole::text from pg_class where oid = 'rebase_cluster.anchors'::regclass`))
	}
}

// documented returns the grants that a page has for a role.
func documented(t *testing.T, page, name, role string) string {
	text, err := os.ReadFile("../docs/" + page)
	require.NoError(t, err)
	m := regexp.MustCompile("(?s)<!-- grants of " + name + " -->\n```text\n(.*?)```|<!-- sql: role " + name + " -->\n```sql\n(.*?)```").FindStringSubmatch(string(text))
	require.NotNil(t, m)
	return strings.ReplaceAll(m[1]+m[2], "TO worker;", "TO "+role+";")
}
