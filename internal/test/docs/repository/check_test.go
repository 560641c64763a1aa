//go:build unix

package repository_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// fakeGo replaces the go command. It prints each call of go test, and fails for each package in $FAILING.
const fakeGo = `#!/bin/sh
case $1 in
list) printf 'm/webhook\nm/bench\n' ;;
test)
	echo "called: $*"
	for package in $FAILING; do
		case $* in *$package*)
			printf '%s\n' "--- FAIL: TestOf/$package"
			exit 1
		esac
	done
esac
`

func runCheck(t *testing.T, env ...string) (output string, err error) {
	inRoot(t)
	require.FileExists(t, "check") // so that the cache of go test notices a change
	dir := t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(dir, "go"), []byte(fakeGo), 0o755))
	cmd := exec.CommandContext(t.Context(), "bash", "check")
	cmd.Env = append(cmd.Environ(), "PATH="+dir+":"+os.Getenv("PATH"))
	cmd.Env = append(cmd.Env, env...)
	out, err := cmd.CombinedOutput()
	return string(out), err
}

// These tests are not parallel, because a file cannot be executed while a forked process has it open for writing.

func TestCheckListsTheFailuresOfAllSteps(t *testing.T) {
	out, err := runCheck(t, "FAILING=m/webhook m/bench")
	require.Error(t, err, out)
	_, list, _ := strings.Cut(out, "== failures")
	require.Contains(t, list, "TestOf/m/webhook")
	require.Contains(t, list, "TestOf/m/bench")
}

func TestOnlyCIShufflesAndIgnoresTheCache(t *testing.T) {
	out, err := runCheck(t, "CI=")
	require.NoError(t, err, out)
	require.Contains(t, out, "called: ")
	require.NotRegexp(t, "-count|-shuffle", out)

	out, err = runCheck(t, "CI=true")
	require.NoError(t, err, out)
	require.Equal(t, strings.Count(out, "called: "), strings.Count(out, "-count=1 -shuffle=on"))
}
