// The series of two queues in one process differ only in the label queue. An expression that drops the label lets a
// healthy queue hide the other one. These tests check every rule and chart, including those that are added later.

package promrules_test

import (
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/prometheus/prometheus/promql/parser"
	"github.com/stretchr/testify/require"
)

// merges returns the parts of an expression that drop the label queue, or match series without it.
func merges(t *testing.T, expr string) (parts []string) {
	t.Helper()
	tree, err := promQL.ParseExpr(expr)
	require.NoError(t, err)
	parser.Inspect(tree, func(n parser.Node, _ []parser.Node) error {
		switch n := n.(type) {
		case *parser.AggregateExpr:
			if slices.Contains(n.Grouping, "queue") == n.Without {
				parts = append(parts, n.String())
			}
		case *parser.BinaryExpr:
			if m := n.VectorMatching; m != nil && slices.Contains(m.MatchingLabels, "queue") != m.On {
				parts = append(parts, "match ("+strings.Join(m.MatchingLabels, ", ")+")")
			}
		case *parser.Call:
			if slices.Contains([]string{"absent", "absent_over_time", "scalar"}, n.Func.Name) {
				parts = append(parts, n.String())
			}
		}
		return nil
	})
	return parts
}

func TestEachWayToMergeQueuesIsFound(t *testing.T) {
	t.Parallel()
	for _, expr := range []string{
		`max(a)`, `max by (job) (a)`, `max without (queue) (a)`, `sum by (queue) (max by (task) (a))`,
		`a unless on (task) b`, `a / ignoring (queue) b`, `a > scalar(b)`, `absent(a)`,
	} {
		require.Len(t, merges(t, expr), 1, expr)
	}
	require.Empty(t, merges(t, `max by (queue) (a) > 1 and on (queue) max without (job) (b) unless ignoring (job) c or d`))
}

func TestEveryAlertKeepsQueuesApart(t *testing.T) {
	t.Parallel()
	// The comments in alerts.yml give the reasons, and alerts_queues_test.yml shows that these parts hide no queue.
	const claims = "last_over_time(rebase_jobs_claimed_total[15m]) unless last_over_time(rebase_jobs_claimed_total[15m] offset 15m) or increase(rebase_jobs_claimed_total[15m])"
	intended := map[string][]string{
		"RebaseMetricsAbsent": {"absent(rebase_up)"},
		"RebaseNoVerdict":     {"max by (job) (max_over_time(rebase_up[3m]))", "absent_over_time(rebase_up[55m])"},
		"RebaseNothingStarts": {
			"match (task)", "sum by (task) (" + claims + ")",
			"match (node, task)", "sum by (node, task) (" + claims + ")",
			"match (task)",
		},
	}
	for _, a := range readAlerts(t) {
		require.Equal(t, intended[a.Alert], merges(t, a.Expr), a.Alert)
	}
}

func TestEveryAlertNamesItsQueueAndItsCommandsSelectTheSchema(t *testing.T) {
	t.Parallel()
	command := regexp.MustCompile(`\brebase[ .][^"]*`)
	for _, a := range readAlerts(t) {
		if a.Alert == "RebaseMetricsAbsent" {
			continue // there is no series, so there is no label
		}
		require.Contains(t, a.Annotations["summary"], "{{ with $labels.queue }}Queue {{ . }}: {{ end }}", a.Alert)
		for _, text := range a.Annotations {
			for _, c := range command.FindAllString(text, -1) {
				if c != "rebase nodes" { // a cluster supports only the default schema
					require.Contains(t, c, "{{ with $labels.queue }} --schema {{ . }}{{ end }}", a.Alert)
				}
			}
		}
	}
}

func TestEveryChartKeepsQueuesApartAndNamesThem(t *testing.T) {
	t.Parallel()
	for _, p := range readDashboard(t).Panels {
		for _, target := range p.Targets {
			require.Empty(t, merges(t, grafana.Replace(target.Expr)), p.Title)
			require.Contains(t, target.LegendFormat, "{{queue}}", p.Title)
			selectors := strings.Count(target.Expr, "rebase_")
			require.Equal(t, selectors, strings.Count(target.Expr, `queue=~"$queue"`), "%s ignores the chosen queue", p.Title)
		}
	}
}
