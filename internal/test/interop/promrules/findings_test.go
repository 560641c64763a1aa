package promrules_test

import (
	"go/ast"
	"go/parser"
	"go/token"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/test/harness"
)

// byCounts are the kinds of findings whose alerts do not need the verdict.
var byCounts = map[string]string{
	"unserved": "RebaseTaskUnserved", "sequence-blocked": "RebaseSequenceBlocked",
	"workers-died": "RebaseLeasesExpire", "abandoned": "RebaseHandlersAbandoned", "notifications": "RebaseNotificationQueueFills", "snapshot": "RebaseHorizonHeld",
	"backlog": "RebaseOldestReadyJobTooOld", // it is only a fact until its jobs are late
}

func TestEachKindOfFindingHasAnAlert(t *testing.T) {
	t.Parallel()
	var covered []string
	for _, a := range readAlerts(t) {
		for _, m := range regexp.MustCompile(`kind=~?"([^"]*)"`).FindAllStringSubmatch(a.Expr, -1) {
			covered = append(covered, strings.Split(m[1], "|")...)
		}
		for kind, name := range byCounts {
			if name == a.Alert {
				covered = append(covered, kind)
			}
		}
	}
	file, err := parser.ParseFile(token.NewFileSet(), harness.Root("internal/health/finding.go"), nil, 0)
	require.NoError(t, err)
	var kinds []string
	ast.Inspect(file, func(n ast.Node) bool {
		if spec, ok := n.(*ast.ValueSpec); ok && strings.HasPrefix(spec.Names[0].Name, "Kind") {
			kind, err := strconv.Unquote(spec.Values[0].(*ast.BasicLit).Value)
			require.NoError(t, err)
			kinds = append(kinds, kind)
		}
		return true
	})
	slices.Sort(covered)
	require.ElementsMatch(t, kinds, slices.Compact(covered))
}
