package health_test

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/health"
	"github.com/rebasejobs/rebase/internal/test/harness"
)

// longestAdvice is the maximum number of words in the next step of any scene, with its warnings and its runbook.
const longestAdvice = 65

func document(t *testing.T, name string) string {
	raw, err := os.ReadFile(harness.Document(name))
	require.NoError(t, err)
	return string(raw)
}

// runbook returns the text under a heading, which must exist.
func runbook(t *testing.T, heading string) string {
	_, rest, found := strings.Cut(document(t, "docs/operations/runbooks.md"), "## "+heading+"\n")
	require.True(t, found, "there is no runbook %q", heading)
	text, _, _ := strings.Cut(rest, "\n## ")
	return text
}

// runbookOf returns the text of the runbook that a finding names.
func runbookOf(t *testing.T, f health.Finding) string {
	_, heading, found := strings.Cut(f.Next, ". See the runbook “")
	require.True(t, found, "%s lacks a step or a runbook: %s", f.Kind, f.Next)
	heading = strings.TrimSuffix(heading, "”.")
	require.Regexp(t, `^[\w -]+$`, heading, "the anchor of other characters needs more rules")
	require.True(t, strings.HasSuffix(f.Runbook, "/docs/operations/runbooks.md#"+strings.ToLower(strings.ReplaceAll(heading, " ", "-"))), f.Runbook)
	return runbook(t, heading)
}

func TestEachKindOfFindingHasARunbook(t *testing.T) {
	t.Parallel()
	kinds := regexp.MustCompile(`Kind = "(.+)"`).FindAllStringSubmatch(document(t, "internal/health/finding.go"), -1)
	require.Len(t, health.Runbooks, len(kinds))
	for _, heading := range health.Runbooks {
		require.NotEmpty(t, runbook(t, heading))
	}
}
