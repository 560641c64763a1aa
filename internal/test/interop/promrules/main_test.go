package promrules_test

import (
	"slices"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/cluster"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/prom"
)

func TestMain(m *testing.M) { pgtest.Main(m) }

// inProm returns the path of a file in prom/.
func inProm(name string) string { return harness.Document("prom/" + name) }

// patient are the options of a collector that has no cache, and enough time on a slow machine.
var patient = &prom.CollectorOptions{MaxAge: -1, Timeout: 30 * time.Second}

func scrape(t *testing.T, collectors ...prometheus.Collector) []*dto.MetricFamily {
	t.Helper()
	registry := prometheus.NewPedanticRegistry()
	registry.MustRegister(collectors...)
	families, err := registry.Gather()
	require.NoError(t, err)
	return families
}

// queueFamilies returns the metrics of a queue that has all of them.
func queueFamilies(t *testing.T) []*dto.MetricFamily {
	t.Helper()
	m := prom.New(nil)
	require.NoError(t, m.Middleware(harness.Succeed)(t.Context(), &rebase.Job{Task: "x"}))
	r := harness.NewRig(t)
	r.Enqueue("x", nil)
	r.Enqueue("later", &rebase.EnqueueOptions{Delay: time.Hour}) // its time to drain is known
	r.Exec(`insert into rebase.jobs (task, status, dead, finished_at) values ('x', 'failed', true, now())`)
	return scrape(t, m, prom.NewCollector(r.Q, patient))
}

// clusterFamilies returns the metrics of a cluster that has all of them. On a slow machine, a scrape can report the node
// as down, so the function repeats it.
func clusterFamilies(t *testing.T) (families []*dto.MetricFamily) {
	t.Helper()
	r := harness.NewRig(t)
	c := cluster.New([]*cluster.Node{{Name: "a", Pool: r.Pool, Drained: true}}, nil)
	r.Until(func() bool {
		families = scrape(t, prom.NewClusterCollector(c, patient))
		return slices.ContainsFunc(families, func(f *dto.MetricFamily) bool { return f.GetName() == "rebase_node_jobs_left" })
	}, "a scrape has the jobs that are left on the node")
	return families
}
