package planner_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// The simulation can only test what depends on nothing but its arguments.
func TestThePlannerAndItsPartsHaveNoConnectionAndReadNoClock(t *testing.T) {
	t.Parallel()
	deps, err := exec.CommandContext(t.Context(), "go", "list", "-deps", ".").Output()
	require.NoError(t, err)
	require.NotContains(t, strings.Fields(string(deps)), "net")

	impure := regexp.MustCompile(`\btime\.(Now|Since|Until|Sleep|After|AfterFunc|NewTimer|Tick)\(|\brand\.\w+\(|\bloop\.(Cooldown|Sleep)\(|(?m)^\s*go `)
	for _, dir := range []string{"planner", "sleep", "throttle", "turns", "rejected", "bookmark"} {
		files, err := filepath.Glob(filepath.Join("..", dir, "*.go"))
		require.NoError(t, err)
		require.NotEmpty(t, files, dir)
		for _, file := range files {
			text, err := os.ReadFile(file)
			require.NoError(t, err)
			if !strings.HasSuffix(file, "_test.go") {
				require.Empty(t, impure.FindString(string(text)), file)
			}
		}
	}
}
