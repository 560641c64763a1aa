// A test that is too slow for every run says so in its own body, and `go test -v` shows it as skipped. The variables are read
// while the test runs, because the cache of `go test` does not notice a variable that TestMain reads.

package pgtest

import (
	"os"
	"strings"
	"testing"
)

// InCheck skips a test that is slow or statistical, unless REBASE_CHECK or REBASE_LONG is set.
func InCheck(t testing.TB) {
	t.Helper()
	check, long := os.Getenv("REBASE_CHECK"), os.Getenv("REBASE_LONG") // the cache must see both
	if check == "" && long == "" {
		t.Skip("runs in ./check: set REBASE_CHECK=1")
	}
}

// InRaceCheck is InCheck for a test of goroutines that share state. ./check runs it with the race detector: see .ci/raced.
func InRaceCheck(t testing.TB) {
	t.Helper()
	InCheck(t)
}

// InCheckExcept is InCheck for the cases of a large table. It skips a subtest unless it has one of the names.
func InCheckExcept(t testing.TB, names ...string) {
	t.Helper()
	for _, name := range names {
		if strings.HasSuffix(t.Name(), "/"+strings.ReplaceAll(name, " ", "_")) {
			return
		}
	}
	InCheck(t)
}

// InLongUnless skips a case of a table unless it is ordinary or REBASE_LONG is set. A table that crosses two lists uses it
// to run each entry of both lists in ./check, and all their combinations in the long check.
func InLongUnless(t testing.TB, ordinary bool) {
	t.Helper()
	if !ordinary {
		InLong(t)
	}
}

// InLong skips a test unless REBASE_LONG is set.
func InLong(t testing.TB) {
	t.Helper()
	if os.Getenv("REBASE_LONG") == "" {
		t.Skip("runs in ./check long: set REBASE_LONG=1")
	}
}
