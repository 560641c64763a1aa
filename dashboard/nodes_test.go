package dashboard_test

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/cluster"
	"github.com/rebasejobs/rebase/dashboard"
	"github.com/rebasejobs/rebase/internal/test/faultnet"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/otherschema"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func newNodes(t *testing.T, names ...string) (nodes []*cluster.Node) {
	otherschema.SkipCluster(t)
	for _, name := range names {
		nodes = append(nodes, &cluster.Node{Name: name, Pool: pgtest.New(t)})
	}
	require.NoError(t, cluster.New(nodes, nil).Migrate(t.Context()))
	return nodes
}

// down returns the node behind a proxy that refuses connections.
func down(t *testing.T, n *cluster.Node) *cluster.Node {
	url := pgtest.URL(t, n.Pool)
	config := n.Pool.Config().ConnConfig
	_, address := pgconn.NetworkAddress(config.Host, config.Port)
	proxy, err := faultnet.Listen(address)
	require.NoError(t, err)
	t.Cleanup(proxy.Close)
	proxy.Refuse(true)
	pool, err := pgxpool.New(t.Context(), proxy.URL(url))
	require.NoError(t, err)
	t.Cleanup(pool.Close)
	return &cluster.Node{Name: n.Name, Pool: pool}
}

func clusterSite(t *testing.T, opts *dashboard.Options, nodes ...*cluster.Node) *site {
	return &site{t: t, Handler: mounted(dashboard.NewCluster(cluster.New(nodes, nil), opts))}
}

// nodesPage returns the first page as soon as it contains the texts. Cluster.Status waits for only three seconds, so on a slow
// machine it can report any node as down.
func (s *site) nodesPage(texts ...string) answer {
	s.t.Helper()
	for deadline := time.Now().Add(90 * time.Second); ; <-time.After(10 * time.Millisecond) {
		a, missing := s.get(""), ""
		for _, text := range texts {
			if !strings.Contains(a.text(), text) {
				missing = text
			}
		}
		if missing == "" {
			return a
		}
		require.True(s.t, time.Now().Before(deadline), "%q is not in %q", missing, a.text())
	}
}

func TestTheClusterPageHasARowForEachNode(t *testing.T) {
	pgtest.InRaceCheck(t)
	t.Parallel()
	n := newNodes(t, "eu", "us", "asia", "old")
	n[2].Drained = true
	for range 2 {
		_, err := n[2].Queue.Enqueue(t.Context(), "mail", nil, &rebase.EnqueueOptions{Delay: time.Hour})
		require.NoError(t, err)
	}
	s := clusterSite(t, nil, n[0], down(t, n[1]), n[2])
	a := s.nodesPage("Act now on 3 nodes", "eu active All is well: you do not have to act 0 0 0 0 0", "us active, down The node does not answer",
		"asia drained The node is drained. Jobs and schedules left: 2.", "0 0 2 0 0 old removed The node at")
	require.Contains(t, a.body, `href="nodes/us/"`)
	require.NotContains(t, a.body, `href="nodes/old/"`)
	require.NotContains(t, a.body, "user=", "the error of a connection contains its address")
	require.Equal(t, http.StatusServiceUnavailable, s.get("nodes/us/").code)
	require.Contains(t, s.get("nodes/us/").text(), "rebase node us")
	require.Contains(t, s.get("nodes/us/").text(), "rebase check --node us")
	require.NotContains(t, s.get("nodes/us/").body, "user=")
	clusterSite(t, nil, n[0], n[1], &cluster.Node{Name: "asia", Pool: n[2].Pool}).nodesPage("Act now on node old")
}

func TestEachNodeCountsItsOwnBacklog(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	n := newNodes(t, "eu", "us")
	for i, jobs := range []int{6001, 7002} {
		harness.NewRigOn(t, n[i].Pool).Exec(`insert into rebase.jobs (task) select 'mail' from generate_series(1, $1::int)`, jobs)
	}
	clusterSite(t, nil, n...).nodesPage("6,001", "7,002")
}

func TestTheOtherNodesAreShownWhileTheHomeNodeIsDown(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	n := newNodes(t, "eu", "us")
	clusterSite(t, nil, n...).nodesPage("All is well on every node")
	s := clusterSite(t, nil, down(t, n[0]), n[1])
	s.nodesPage("The list of nodes cannot be read", "eu active, down", "us active All is well")
	require.Equal(t, http.StatusOK, s.get("nodes/us/jobs").code)
}

func TestEachNodeHasItsOwnDashboardWithTheSameRules(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	n := newNodes(t, "eu", "us")
	var id int64
	for _, node := range n {
		done, err := node.Queue.Enqueue(t.Context(), "mail", "secret of "+node.Name, &rebase.EnqueueOptions{Delay: time.Hour})
		require.NoError(t, err)
		id = done.ID
	}
	s, reader := clusterSite(t, ann(), n...), clusterSite(t, nil, n...)
	s.nodesPage("Watch: 2 nodes", "us active Watch: no worker is alive 0 0 1 0 0")
	job := fmt.Sprint("nodes/us/job?id=", id)
	for _, want := range []string{"– node us –", "secret of us", fmt.Sprintf("rebase show %d --node us", id), `href="../../"`} {
		require.Contains(t, s.get(job).body, want)
	}
	require.NotContains(t, reader.get(job).body, "secret")

	const pause = "nodes/us/?do=pause&task=mail"
	require.Equal(t, http.StatusForbidden, reader.post(pause, nil).code)
	foreign := harness.Press(t.Context(), prefix+pause, nil)
	foreign.Header.Set("Sec-Fetch-Site", "cross-site")
	require.Equal(t, http.StatusForbidden, s.do(foreign).code)
	require.Equal(t, http.StatusMethodNotAllowed, s.post("?do=pause&task=mail", nil).code)
	require.Equal(t, http.StatusOK, s.post(pause, nil).code)
	require.True(t, strings.HasPrefix(s.last, prefix+"nodes/us/"), s.last)
	for i, node := range n {
		stats, err := node.Queue.Stats(t.Context())
		require.NoError(t, err)
		require.Equal(t, i == 1, stats.Tasks[0].Paused, node.Name)
	}

	require.Equal(t, prefix+"nodes/us/", s.get("nodes/us").location)
	for path, code := range map[string]int{"style.css": 200, "nodes/us/style.css": 200, "nodes/": 404, "nodes/mars/": 404, "jobs": 404} {
		require.Equal(t, code, s.get(path).code, path)
	}
}

func TestRedactAndTrustedOriginsApplyToACluster(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	n := newNodes(t, "eu")
	require.NoError(t, n[0].Queue.PauseLane(t.Context(), "mail", "hush"))
	clusterSite(t, ann(), n...).nodesPage("lane hush is paused")

	opts := ann()
	opts.Redact = func(j *rebase.Job) { j.Lane = "" }
	opts.TrustedOrigins = []string{"http://admin.example"}
	s := clusterSite(t, opts, n...)
	require.Contains(t, s.nodesPage("is paused").text(), "a lane is paused")
	task := s.get("nodes/eu/task?task=mail")
	require.Contains(t, task.text(), "lane hidden paused")
	require.NotContains(t, task.body, "hush")

	for origin, code := range map[string]int{"http://admin.example": http.StatusSeeOther, "http://other.example": http.StatusForbidden} {
		r := harness.Press(t.Context(), prefix+"nodes/eu/?do=pause&task=mail", nil)
		r.Header.Set("Origin", origin)
		require.Equal(t, code, s.do(r).code, origin)
	}
}
