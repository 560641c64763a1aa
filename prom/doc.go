// Package prom exports the metrics of a rebase queue to Prometheus. There are two collectors:
//
//   - [Metrics] counts and times the jobs of this process. Add up the values of all processes.
//   - [Collector] reads the state of the whole queue from the database, such as its backlog and its health. Every
//     process reports the same values, so use their maximum.
//
// A service registers both:
//
//	metrics := prom.New(nil) // first, because the queue needs its OnEvent
//	queue := rebase.New(pool, &rebase.Options{OnEvent: metrics.OnEvent})
//	worker := rebase.NewWorker(queue, &rebase.WorkerOptions{Middleware: []rebase.Middleware{metrics.Middleware}})
//	prometheus.MustRegister(metrics, prom.NewCollector(queue, nil))
//
// The number of series grows with your tasks, and not with workers, lanes or jobs. For a cluster, register a
// [ClusterCollector] instead of the Collector.
//
// The README lists the metrics and their labels. The package's directory also contains dashboard.json for Grafana and
// alerts.yml for Prometheus.
package prom
