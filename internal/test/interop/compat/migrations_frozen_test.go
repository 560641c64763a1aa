package compat

import (
	"io/fs"
	"os"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/test/harness"
)

// The previous release contains the migrations of all earlier ones.
func TestReleasedMigrationsAreUnchanged(t *testing.T) {
	t.Parallel()
	module := released(t, previous)
	for _, pattern := range []string{"migrations/*.sql", "webhook/internal/table/migrations/*.sql"} {
		names, err := fs.Glob(module, pattern)
		require.NoError(t, err)
		require.NotEmpty(t, names)
		for _, name := range names {
			then, err := fs.ReadFile(module, name)
			require.NoError(t, err)
			now, err := os.ReadFile(harness.Root(name))
			require.NoError(t, err)
			require.Equal(t, string(then), string(now), name)
		}
	}
}
