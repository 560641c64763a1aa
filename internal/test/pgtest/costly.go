// The quick run of a package leaves out the tests in its file testdata/costly.txt, one name on each line. They need the
// most CPU time for the number of their cases, so the README's command would take twice as long with them. Unlike the tests of
// InCheck, they are fast enough for the race detector in ./check.

package pgtest

import (
	"errors"
	"flag"
	"io/fs"
	"os"
	"strings"
)

// skipCostly adds the package's costly tests to the flag -skip, unless the caller has asked for them.
func skipCostly() error {
	if thorough() || os.Getenv("REBASE_TEST_COSTLY") != "" {
		return nil
	}
	list, err := os.ReadFile("testdata/costly.txt")
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	pattern := "^(" + strings.Join(strings.Fields(string(list)), "|") + ")$"
	if own := flag.Lookup("test.skip").Value.String(); own != "" {
		pattern += "|" + own
	}
	return flag.Set("test.skip", pattern)
}
