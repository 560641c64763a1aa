//go:build unix

// Local binaries come first, a container second, and then an error that helps.

package pgserver_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/test/pgserver"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func TestAnyWithoutBinariesTakesAContainer(t *testing.T) {
	pgtest.InLong(t)
	t.Setenv("REBASE_PG_BIN", "")
	pgserver.HidePlaces(t)
	fakes(t, "echo 28.0", devdbThatWorks)
	url, stop, err := pgserver.Any(t.Context(), pgserver.Config{})
	require.NoError(t, err)
	require.Equal(t, "postgres://container", url)
	require.NoError(t, stop())
}

func TestAnyDoesNotHideBrokenBinariesBehindAContainer(t *testing.T) {
	pgtest.InLong(t)
	dir := fakes(t, "echo 28.0", devdbThatWorks)
	t.Setenv("REBASE_PG_BIN", binDir(t, dir, "broken")) // scripts that do nothing
	_, _, err := pgserver.Any(t.Context(), pgserver.Config{})
	require.ErrorContains(t, err, dir)
	require.NoFileExists(t, dir+"/started")
}
