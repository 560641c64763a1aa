// A process that a test kills has no exit code with which to report a data race. So all child processes write the race
// detector's reports to files, and Main fails if it finds one.

package pgtest

import (
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"
)

// watchChildren returns a function that returns the races of all processes that this one has started since. It does not
// affect this process, whose detector has already read its options.
func watchChildren() (races func() error) {
	prefix := filepath.Join(os.TempDir(), "rebase-race-"+rand.Text())
	_ = os.Setenv("GORACE", fmt.Sprintf(`%s halt_on_error=1 log_path="%s"`, os.Getenv("GORACE"), prefix)) // the name is valid
	return func() error {
		names, err := filepath.Glob(prefix + ".*")
		for _, name := range names {
			report, readErr := os.ReadFile(name)
			err = errors.Join(err, fmt.Errorf("a child process had a data race:\n%s", report), readErr, os.Remove(name))
		}
		return err
	}
}
