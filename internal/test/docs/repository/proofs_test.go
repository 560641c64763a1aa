package repository_test

import (
	"os"
	"path"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

var (
	guaranteeHeading = regexp.MustCompile(`^\d+\. .*`)
	provedBy         = regexp.MustCompile(`(?m)^- \*Proved by:\*.*`)
	testName         = regexp.MustCompile("`(Test\\w+)`")

	// slowMark matches the marks that skip a whole test or all its cases. InCheckExcept leaves some cases to each run.
	slowMark = regexp.MustCompile(`\bpgtest\.In(Check|RaceCheck|Long)\(`)
)

// Each test that a guarantee names exists, and `go test ./...` runs at least one of them.
func TestThePlainRunHasAProofOfEachGuarantee(t *testing.T) {
	inRoot(t)
	t.Parallel()
	code := sources(t)
	guarantees := 0
	for section := range strings.SplitSeq(documents(t)["docs/guarantees.md"], "\n## ") {
		guarantee := guaranteeHeading.FindString(section)
		if guarantee == "" {
			continue
		}
		guarantees++
		var quick []string
		for _, m := range testName.FindAllStringSubmatch(provedBy.FindString(section), -1) {
			file, body := declarationOf(code, m[1])
			require.NotEmpty(t, file, "guarantee %q names %s, which does not exist", guarantee, m[1])
			if !slowMark.MatchString(body) && inRootModule(file) {
				quick = append(quick, m[1])
			}
		}
		require.NotEmpty(t, quick, "guarantee %q names no test that the plain run includes", guarantee)
	}
	require.GreaterOrEqual(t, guarantees, 24)
}

// declarationOf returns the file and the body of a test, or "" if there is no such test.
func declarationOf(code map[string]string, test string) (file, body string) {
	for file, text := range code {
		if _, rest, found := strings.Cut(text, "\nfunc "+test+"("); found && strings.HasSuffix(file, "_test.go") {
			body, _, _ = strings.Cut(rest, "\n}\n")
			return file, body
		}
	}
	return "", ""
}

// inRootModule reports whether ./... includes the file.
func inRootModule(file string) bool {
	for dir := path.Dir(file); dir != "."; dir = path.Dir(dir) {
		if _, err := os.Stat(path.Join(dir, "go.mod")); err == nil {
			return false
		}
	}
	return true
}
