// The verdict of the dashboard and the command line, as metrics. Alerts use it for everything that counts cannot show:
// jobs that hang, and a backlog that no rate, pause or hold explains. It reads more than Stats, so scrapes share it for
// longer.

package prom

import (
	"context"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/health"
)

var (
	verdictDesc  = prometheus.NewDesc("rebase_verdict", "0 if all is well, 1 if there is something to watch, 2 if not everything could be checked, and 3 if an operator has to act now.", nil, nil)
	findingsDesc = prometheus.NewDesc("rebase_findings", "Findings of the verdict, at most 5 of a kind, and one that stands for the others. The task is empty if the finding is not about one.", []string{"kind", "level", "task"}, nil)
)

// levels are in the order of their values in rebase_verdict.
var levels = []health.Level{health.OK, health.Watch, health.Unknown, health.Act}

// A verdict is the result of a check.
type verdict struct {
	at       time.Time
	took     time.Duration
	failed   bool
	level    health.Level
	findings map[[3]string]int // the number of findings with each set of labels
}

// judge returns a new verdict, or nil if the source has none. A check that fails counts as incomplete.
func (c *Collector) judge(ctx context.Context, s *health.Stats, earlier *verdict) *verdict {
	q, ok := c.source.(*rebase.Queue)
	if !ok {
		return nil
	}
	began := time.Now()
	report, err := health.Check(ctx, health.Operator(q), s)
	if err != nil {
		if earlier == nil || !earlier.failed {
			c.log.Warn("rebase: reading the queue's metrics failed", "error", err)
		}
		report = &health.Report{Level: health.Unknown, Findings: []health.Finding{{Kind: health.KindUnchecked, Level: health.Unknown}}}
	}
	v := &verdict{at: time.Now(), took: time.Since(began), failed: err != nil, level: report.Level, findings: map[[3]string]int{}}
	for _, f := range report.Findings {
		v.findings[[3]string{string(f.Kind), string(f.Level), f.Task}]++
	}
	return v
}

func (v *verdict) send(ch chan<- prometheus.Metric) {
	if v == nil {
		return
	}
	ch <- prometheus.MustNewConstMetric(verdictDesc, prometheus.GaugeValue, float64(slices.Index(levels, v.level)))
	for labels, n := range v.findings {
		ch <- prometheus.MustNewConstMetric(findingsDesc, prometheus.GaugeValue, float64(n), labels[:]...)
	}
}
