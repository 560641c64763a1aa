package cluster_test

import (
	"context"
	"fmt"
	"io/fs"
	"net"
	"os"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/cluster"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/migrations"
	"github.com/rebasejobs/rebase/webhook"
)

// The parts of TestCitus for the steps that a cluster takes when it is adopted, and when it grows.

// The released binaries with 3 and 10 migrations ran them with propagation on.
func testLeftovers(t *testing.T, url string) {
	files, err := fs.Glob(migrations.FS, "*.sql")
	require.NoError(t, err)
	for _, version := range []int{3, 10} {
		c := newCitus(t, url, 1)
		for _, file := range files[:version] {
			sql, err := fs.ReadFile(migrations.FS, file)
			require.NoError(t, err)
			c.home.Exec(string(sql))
		}
		const copied = `select to_regtype('rebase.run_time') is not null`
		require.True(t, harness.Ask[bool](c.rigs[0], copied))
		c.migrated()
		c.on(2, `citus_add_node(%s)`)
		require.False(t, harness.Ask[bool](c.rigs[1], copied))
		c.migrated()
		for _, r := range c.rigs {
			require.NoError(t, r.Q.Check(t.Context()))
		}
	}
}

func testManagedTables(t *testing.T, url string) {
	for _, setting := range []string{"citus.use_citus_managed_tables", "citus.enable_schema_based_sharding"} {
		c := newCitus(t, url, 2)
		config := c.home.Pool.Config()
		config.ConnConfig.RuntimeParams[setting] = "on"
		pool := open(t, config).Pool
		in := c.clusterOf(pool, "orders")
		require.NoError(t, in.Migrate(t.Context()))
		sealer, err := webhook.AESGCM([]byte("a key of 32 bytes for this test."))
		require.NoError(t, err)
		require.NoError(t, webhook.NewPGStore(pool, sealer).Migrate(t.Context()))
		require.Equal(t, 2, harness.Ask[int](c.home, `select count(*) from pg_dist_partition`), "orders and the anchors")
	}
}

// Only the nodes lose group 2: they look for it behind a proxy that refuses them.
func testRemoteOutage(t *testing.T, url string) {
	c := newCitus(t, url, 2)
	in, moved := c.migrated(), c.customerOn(2)
	_, proxy := c.rigs[1].Behind()
	host, port, err := net.SplitHostPort(proxy.Addr())
	require.NoError(t, err)
	c.home.Exec(`select citus_update_node(nodeid, $1, $2::text::integer) from pg_dist_node where groupid = 2`, host, port)
	c.home.Until(func() bool {
		return harness.Ask[bool](c.rigs[0], `select nodeport = $1::text::integer from pg_dist_node where groupid = 2`, port)
	}, "group 1 has the new address")
	harness.Kill(proxy)
	start(t, in, func(node *cluster.Node, w *rebase.Worker) {
		w.Register("write", func(ctx context.Context, job *rebase.Job) error {
			return pgx.BeginFunc(ctx, node.Pool, func(tx pgx.Tx) error {
				if _, err := tx.Exec(ctx, `insert into orders values ($1, 'effect')`, moved); err != nil {
					return err
				}
				return job.CompleteTx(ctx, tx)
			})
		}, &rebase.TaskOptions{Backoff: rebase.Exponential(200*time.Millisecond, 1, time.Second)})
	})
	jobs := map[*harness.Rig]int64{}
	for _, r := range []*harness.Rig{c.home, c.rigs[0]} {
		jobs[r] = r.Enqueue("write", &rebase.EnqueueOptions{MaxAttempts: 1})
	}
	for r := range jobs {
		r.Until(func() bool { return r.Count(`runs > 1 or dead`) == 1 }, "the job has met the outage")
	}
	proxy.Refuse(false)
	for r, id := range jobs {
		r.Ends(id, rebase.StatusSucceeded)
	}
}

// Guarantee 1, on a service that exposes only its coordinator.
func testOnlyCoordinator(t *testing.T, url string) {
	c := newCitus(t, url, 2)
	c.home.Exec(`create table conflicts (n bigint)`)
	config := c.home.Pool.Config()
	dial := config.ConnConfig.DialFunc
	config.ConnConfig.DialFunc = func(ctx context.Context, network, address string) (net.Conn, error) {
		if address != net.JoinHostPort(c.at[0].Host, fmt.Sprint(c.at[0].Port)) {
			return nil, os.ErrDeadlineExceeded
		}
		return dial(ctx, network, address)
	}
	in := c.clusterOf(open(t, config).Pool, "orders")
	require.ErrorAs(t, in.Migrate(t.Context()), new(*cluster.NodeError))
	for group := 1; group <= 2; group++ {
		customer := c.customerOn(group)
		node := c.untilOn(in, customer, "coordinator")
		c.order(node, customer, "t", nil)
		harness.RequireState(t, doomed(t.Context(), node, customer, "doomed", func(tx pgx.Tx) error {
			return second(node.Queue.EnqueueTx(t.Context(), tx, "t", nil, nil))
		}), "40001")
	}
	require.Equal(t, 2, harness.Ask[int](c.home, `select count(*) from orders`))
	require.Equal(t, 2, c.home.Jobs())
}

func testNoMetadata(t *testing.T, url string) {
	c := newCitus(t, url, 2)
	in, customer := c.migrated(), c.customerOn(1)
	c.on(1, `stop_metadata_sync_to_node(%s)`)
	c.order(c.untilOn(in, customer, "coordinator"), customer, "t", nil)
	require.Contains(t, untilStatus(c.home, in, "group-1", is(cluster.Active, 0)).Problem(), "start_metadata_sync_to_node")
	c.on(1, `start_metadata_sync_to_node(%s)`)
	c.order(c.untilOn(in, customer, "group-1"), customer, "t", nil)
}

// The move stays open, as during the copy of a large shard.
func testSeparateAnchors(t *testing.T, url string) {
	c := newCitus(t, url, 2)
	c.migrated()
	const shardOf = `get_shard_id_for_distribution_column('orders', i)`
	customers := harness.List[int64](c.home, `select min(i) from generate_series(1::bigint, 100) i
		join pg_dist_placement p on p.shardid = `+shardOf+` where p.groupid = 1 group by p.shardid`)
	blockedMoves := func() (n int) {
		node := c.untilOn(c.cluster(), customers[0], "group-1")
		for i, moved := range customers {
			move := c.home.Begin(pgx.TxOptions{})
			require.NoError(t, second(move.Exec(t.Context(), `select citus_move_shard_placement(`+shardOf+`, $2::text, $3::integer, $4::text, $5::integer, 'block_writes')
				from (select $1::bigint) c (i)`, moved, c.at[1].Host, c.at[1].Port, c.at[2].Host, c.at[2].Port)))
			err := pgx.BeginFunc(t.Context(), node.Pool, func(tx pgx.Tx) error {
				require.NoError(t, second(tx.Exec(t.Context(), `set local lock_timeout = '1s'`)))
				require.NoError(t, second(tx.Exec(t.Context(), `insert into orders values ($1)`, customers[(i+1)%len(customers)])))
				return second(node.Queue.EnqueueTx(t.Context(), tx, "t", nil, nil))
			})
			if err != nil {
				harness.RequireState(t, err, "55P03")
				n++
			}
			require.NoError(t, move.Rollback(t.Context()))
		}
		return n
	}
	require.Equal(t, 2, blockedMoves())
	const separate = `select update_distributed_table_colocation('rebase_cluster.anchors', colocate_with => 'none');`
	page, err := os.ReadFile("../docs/scaling.md")
	require.NoError(t, err)
	require.Contains(t, string(page), separate)
	c.home.Exec(separate)
	require.Zero(t, blockedMoves())
}
