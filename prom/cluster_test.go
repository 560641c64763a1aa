// Cluster.Status waits for only three seconds, so on a slow machine it can report any node as down. These tests therefore
// scrape until a scrape has all the expected values.

package prom_test

import (
	"context"
	"fmt"
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/cluster"
	"github.com/rebasejobs/rebase/internal/test/faultnet"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/prom"
)

// nodeWith returns a node with n ready jobs of the task mail.
func nodeWith(t *testing.T, name string, n int) *cluster.Node {
	pool := pgtest.New(t)
	_, err := pool.Exec(t.Context(), `insert into rebase.jobs (task) select 'mail' from generate_series(1, $1::int)`, n)
	require.NoError(t, err)
	return &cluster.Node{Name: name, Pool: pool}
}

// proxied leads the connections of a node through a proxy.
func proxied(t *testing.T, n *cluster.Node) *faultnet.Proxy {
	url := pgtest.URL(t, n.Pool)
	config := n.Pool.Config().ConnConfig
	_, address := pgconn.NetworkAddress(config.Host, config.Port)
	proxy, err := faultnet.Listen(address)
	require.NoError(t, err)
	n.Pool, err = pgxpool.New(t.Context(), proxy.URL(url))
	require.NoError(t, err)
	t.Cleanup(func() { proxy.Close(); n.Pool.Close() })
	return proxy
}

func clusterRegistry(timeout time.Duration, nodes ...*cluster.Node) *prometheus.Registry {
	return registered(prom.NewClusterCollector(cluster.New(nodes, nil), &prom.CollectorOptions{MaxAge: -1, Timeout: timeout, Logger: quiet()}))
}

// scrapeUntil returns the first scrape that has the wanted series. A key is the name and the values of the labels.
func scrapeUntil(t *testing.T, g prometheus.Gatherer, want map[string]float64) (families []*dto.MetricFamily, got map[string]float64) {
	t.Helper()
	got = map[string]float64{}
	until(t, func() bool {
		var err error
		families, err = g.Gather()
		require.NoError(t, err)
		clear(got)
		for _, f := range families {
			for _, m := range f.GetMetric() {
				var key strings.Builder
				key.WriteString(f.GetName())
				for _, l := range m.GetLabel() {
					fmt.Fprintf(&key, " %s=%s", l.GetName(), l.GetValue())
				}
				got[key.String()] = m.GetGauge().GetValue() + m.GetCounter().GetValue()
			}
		}
		both := maps.Clone(got)
		maps.Copy(both, want)
		return maps.Equal(got, both)
	}, "a scrape has %v; the last one had %v", want, got)
	return families, got
}

func TestEachMetricOfAClusterNamesItsNode(t *testing.T) {
	t.Parallel()
	a, b, gone := nodeWith(t, "a", 1), nodeWith(t, "b", 2), nodeWith(t, "gone", 1)
	require.NoError(t, cluster.New([]*cluster.Node{a, b, gone}, nil).Migrate(t.Context()))
	b.Drained = true
	_, got := scrapeUntil(t, clusterRegistry(soonEnough, a, b), map[string]float64{
		"rebase_cluster_up": 1, "rebase_node_up node=a": 1, "rebase_node_up node=b": 1, "rebase_up node=a": 1,
		"rebase_jobs_ready node=a task=mail": 1, "rebase_jobs_ready node=b task=mail": 2, "rebase_node_jobs_left node=b": 2,
		"rebase_node_problem node=a state=active": 0, "rebase_node_problem node=b state=drained": 1, "rebase_node_problem node=gone state=removed": 1,
	})
	require.Contains(t, got, "rebase_verdict node=b")
	require.NotContains(t, got, "rebase_node_jobs_left node=gone", "the number is unknown")
	require.NotContains(t, got, "rebase_node_up node=gone", "it was not asked")
	for key := range got {
		require.True(t, key == "rebase_cluster_up" || strings.Contains(key, " node="), key)
	}
}

func TestAHomeNodeThatIsDownHidesNoOtherNode(t *testing.T) {
	t.Parallel()
	a, b := nodeWith(t, "a", 1), nodeWith(t, "b", 2)
	proxy := proxied(t, a)
	proxy.Refuse(true)
	reg := clusterRegistry(soonEnough, a, b)
	scrapeUntil(t, reg, map[string]float64{
		"rebase_cluster_up": 0, "rebase_node_up node=a": 0, "rebase_up node=a": 0, "rebase_node_up node=b": 1, "rebase_jobs_ready node=b task=mail": 2,
	})
	proxy.Refuse(false)
	scrapeUntil(t, reg, map[string]float64{"rebase_cluster_up": 1, "rebase_node_up node=a": 1, "rebase_jobs_ready node=a task=mail": 1})
}

// Both nodes hang, and the timeout is an hour. A scrape that read one node after the other would never reach the second.
func TestNodesAreReadAtTheSameTime(t *testing.T) {
	t.Parallel()
	nodes := []*cluster.Node{nodeWith(t, "a", 1), nodeWith(t, "b", 1)}
	proxies := []*faultnet.Proxy{proxied(t, nodes[0]), proxied(t, nodes[1])}
	for _, proxy := range proxies {
		proxy.Stall(true)
	}
	scraped := make(chan error, 1)
	go func() {
		_, err := clusterRegistry(time.Hour, nodes...).Gather()
		scraped <- err
	}()
	// Cluster.Status has opened one connection to each node.
	until(t, func() bool { return proxies[0].Accepted() > 1 && proxies[1].Accepted() > 1 }, "both queues are being read")
	for _, proxy := range proxies {
		proxy.Close()
	}
	require.NoError(t, await(t, scraped))
}

func TestCountersAndHistogramsHaveTheLabelOfTheirNode(t *testing.T) {
	t.Parallel()
	metrics := prom.New(&prom.Options{NodeLabel: true})
	nodes := []*cluster.Node{nodeWith(t, "eu", 1), nodeWith(t, "us", 2)}
	for _, n := range nodes {
		n.Queue = rebase.New(n.Pool, &rebase.Options{OnEvent: metrics.OnEvent, Logger: quiet()})
	}
	cluster.New(nodes, nil)
	for _, n := range nodes {
		w := rebase.NewWorker(n.Queue, &rebase.WorkerOptions{Middleware: []rebase.Middleware{metrics.Middleware}})
		w.Register("mail", func(context.Context, *rebase.Job) error { return nil }, nil)
		_, err := w.RunOnce(t.Context())
		require.NoError(t, err)
	}
	families, _ := scrapeUntil(t, registered(metrics), map[string]float64{
		"rebase_jobs_succeeded_total node=eu task=mail": 1, "rebase_jobs_succeeded_total node=us task=mail": 2,
	})
	for _, f := range families {
		require.Len(t, f.GetMetric(), 2, f.GetName())
	}
}
