// Package repository_test checks the repository as a whole: the documents, the record of the API, and the order of imports.
// The tests run in the root of the repository, so their paths are those that the documents use.
package repository_test

import (
	"os"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func TestMain(m *testing.M) { pgtest.Main(m) }

var enterRoot = sync.OnceValue(func() error { return os.Chdir(harness.Root(".")) })

// inRoot begins each test. The cache of go test does not notice a change of directory in TestMain, and would then miss changed files.
func inRoot(t *testing.T) { require.NoError(t, enterRoot()) }
