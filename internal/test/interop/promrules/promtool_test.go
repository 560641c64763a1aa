// promtool checks the rules, if it is installed. It loads them, and the files *_test.yml contain a history for each alert in
// which the alert fires.

package promrules_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"go.yaml.in/yaml/v4"
)

func promtool(t *testing.T, args ...string) string {
	t.Helper()
	path, err := exec.LookPath("promtool")
	if err != nil && os.Getenv("REBASE_TEST_REQUIRE_ALL") == "" {
		t.Skip("promtool is not installed (apt-get install --no-install-recommends prometheus has it): the alerts are parsed, but not tried")
	}
	require.NoError(t, err, "REBASE_TEST_REQUIRE_ALL is set: apt-get install --no-install-recommends prometheus has promtool")
	out, err := exec.CommandContext(t.Context(), path, args...).CombinedOutput()
	require.NoError(t, err, string(out))
	return string(out)
}

func TestPromtoolTakesTheAlerts(t *testing.T) {
	t.Parallel()
	require.Contains(t, promtool(t, "check", "rules", inProm("alerts.yml")), "SUCCESS")
}

// A testFile is the input of "promtool test rules".
type testFile struct {
	RuleFiles []string `yaml:"rule_files"`
	Interval  string   `yaml:"evaluation_interval"`
	Tests     []yaml.Node
}

func readYAML(t *testing.T, path string, into any) {
	raw, err := os.ReadFile(path)
	require.NoError(t, err)
	require.NoError(t, yaml.Unmarshal(raw, into))
}

func writeYAML(t *testing.T, v any) (path string) {
	raw, err := yaml.Marshal(v)
	require.NoError(t, err)
	path = filepath.Join(t.TempDir(), "file.yml")
	require.NoError(t, os.WriteFile(path, raw, 0o644))
	return path
}

// rulesOf returns a copy of alerts.yml with only these alerts. promtool evaluates all rules in each minute of a history, also
// those that the history does not check. No rule reads another one.
func rulesOf(t *testing.T, alerts map[string]bool) (path string) {
	var file struct {
		Groups []struct {
			Name  string
			Rules []map[string]any
		}
	}
	readYAML(t, inProm("alerts.yml"), &file)
	for i, group := range file.Groups {
		file.Groups[i].Rules = slices.DeleteFunc(group.Rules, func(rule map[string]any) bool { return !alerts[rule["alert"].(string)] })
	}
	return writeYAML(t, file)
}

func TestPromtoolSeesEveryAlertFireWhenItShould(t *testing.T) {
	t.Parallel()
	fires, rests := map[string]bool{}, map[string]bool{}
	var files []string
	for _, name := range []string{"alerts_test.yml", "alerts_day_test.yml", "alerts_queues_test.yml"} {
		var file testFile
		readYAML(t, inProm(name), &file)
		for _, history := range file.Tests {
			var checks struct {
				AlertRuleTest []struct {
					Alertname string
					ExpAlerts []any `yaml:"exp_alerts"`
				} `yaml:"alert_rule_test"`
			}
			require.NoError(t, history.Decode(&checks))
			checked := map[string]bool{}
			for _, a := range checks.AlertRuleTest {
				checked[a.Alertname] = true
				fires[a.Alertname] = fires[a.Alertname] || len(a.ExpAlerts) > 0
				rests[a.Alertname] = rests[a.Alertname] || len(a.ExpAlerts) == 0
			}
			alone := testFile{RuleFiles: []string{rulesOf(t, checked)}, Interval: file.Interval, Tests: []yaml.Node{history}}
			files = append(files, writeYAML(t, alone))
		}
	}
	out := promtool(t, append([]string{"test", "rules"}, files...)...)
	require.Equal(t, len(files), strings.Count(out, "SUCCESS"), out)
	for _, a := range readAlerts(t) {
		require.True(t, fires[a.Alert], "%s is never seen to fire", a.Alert)
		require.True(t, rests[a.Alert], "%s is never seen at rest", a.Alert)
	}
}

// The expressions of the dashboard, as a file of rules.
func TestPromtoolTakesTheExpressionsOfTheDashboard(t *testing.T) {
	t.Parallel()
	type rule struct {
		Record string `yaml:"record"`
		Expr   string `yaml:"expr"`
	}
	var rules []rule
	for _, expr := range readDashboard(t).expressions() {
		rules = append(rules, rule{"dashboard:expression" + strings.Repeat("_", len(rules)), expr})
	}
	raw, err := yaml.Marshal(map[string]any{"groups": []any{map[string]any{"name": "dashboard", "rules": rules}}})
	require.NoError(t, err)
	path := filepath.Join(t.TempDir(), "rules.yml")
	require.NoError(t, os.WriteFile(path, raw, 0o600))
	require.Contains(t, promtool(t, "check", "rules", path), "SUCCESS")
}

// A saturated worker with short jobs has no running job in Stats, and has claimed more jobs ahead than it has slots.
func TestThePanelsShowAWorkerWithShortJobsAsBusy(t *testing.T) {
	t.Parallel()
	type object = map[string]any
	want := map[string]object{
		"Running":    {"labels": `{}`, "value": 5},
		"Slots used": {"labels": `{task="mail"}`, "value": 1},
	}
	var checks []object
	for _, p := range readDashboard(t).Panels {
		if sample, ok := want[p.Title]; ok {
			checks = append(checks, object{"expr": grafana.Replace(p.Targets[0].Expr), "exp_samples": []object{sample}})
		}
	}
	require.Len(t, checks, len(want))
	series := []object{
		{"series": `rebase_jobs_running{task="mail"}`, "values": "0"},
		{"series": `rebase_jobs_claimed_ahead{task="mail"}`, "values": "40"},
		{"series": `rebase_task_busy_slots{task="mail"}`, "values": "5"},
		{"series": `rebase_task_slots{task="mail"}`, "values": "5"},
	}
	raw, err := yaml.Marshal(object{"tests": []object{{"interval": "1m", "input_series": series, "promql_expr_test": checks}}})
	require.NoError(t, err)
	path := filepath.Join(t.TempDir(), "panels_test.yml")
	require.NoError(t, os.WriteFile(path, raw, 0o600))
	require.Contains(t, promtool(t, "test", "rules", path), "SUCCESS")
}
