package repository_test

// Scripts and alert rules match on the kinds and the actions of findings, so the documents must list them.

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestEachKindAndActionOfAFindingIsListed(t *testing.T) {
	inRoot(t)
	t.Parallel()
	kinds := namesInTables(t, "docs/operations/monitoring.md", "Findings")
	require.ElementsMatch(t, healthConstants(t, "Kind"), kinds)
	actions := namesInTables(t, "cmd/rebase/README.md", "Actions")
	require.ElementsMatch(t, healthConstants(t, "Action"), actions)
}

// healthConstants returns the values of the constants of a string type in package health.
func healthConstants(t *testing.T, typeName string) (values []string) {
	t.Helper()
	declaration := regexp.MustCompile(`\w +` + typeName + ` += "(.+?)"`)
	for name, text := range sources(t) {
		if !strings.HasPrefix(name, "internal/health/") {
			continue
		}
		for _, m := range declaration.FindAllStringSubmatch(text, -1) {
			values = append(values, m[1])
		}
	}
	require.NotEmpty(t, values, typeName)
	return values
}

// namesInTables returns the code spans in the first columns of a section's tables.
func namesInTables(t *testing.T, page, heading string) (names []string) {
	t.Helper()
	text, err := os.ReadFile(page)
	require.NoError(t, err)
	_, section, _ := strings.Cut(string(text), "\n## "+heading+"\n")
	section, _, _ = strings.Cut(section, "\n## ")
	for _, cell := range regexp.MustCompile(`(?m)^\|[^|]*`).FindAllString(section, -1) {
		for _, name := range inCode.FindAllString(cell, -1) {
			names = append(names, strings.Trim(name, "`"))
		}
	}
	return names
}
