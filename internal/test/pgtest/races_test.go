//go:build race

package pgtest_test

import (
	"os"
	"os/exec"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// The test starts itself as a suite, which starts it again as a worker.
func TestARaceInAKilledChildFailsTheTests(t *testing.T) {
	pgtest.InRaceCheck(t)
	const variable = "REBASE_TEST_RACE_ROLE"
	runAs := func(role string) (string, error) {
		cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$")
		cmd.Env = append(cmd.Environ(), variable+"="+role)
		out, err := cmd.CombinedOutput()
		return string(out), err
	}
	switch os.Getenv(variable) {
	case "worker":
		shared := 0
		var writers sync.WaitGroup
		for range 8 {
			writers.Go(func() { shared++ })
			shared++
		}
		writers.Wait()
		self, err := os.FindProcess(os.Getpid())
		require.NoError(t, err)
		require.NoError(t, self.Kill())
	case "suite":
		_, _ = runAs("worker") // a test that kills its worker expects an error
	default:
		out, err := runAs("suite")
		require.Error(t, err, out)
		require.Contains(t, out, "a child process had a data race")
		require.Contains(t, out, "races_test.go")
	}
}
