//go:build unix

// Where the binaries are searched for: the variable, PATH, the usual places with the newest
// version first; and which error is returned when there are none.

package pgserver_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/test/pgserver"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// binDir makes a directory that resembles one of PostgreSQL's.
func binDir(t *testing.T, elem ...string) string {
	t.Helper()
	dir := filepath.Join(elem...)
	require.NoError(t, os.MkdirAll(dir, 0o755))
	for _, name := range []string{"initdb", "postgres"} {
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), []byte("#!/bin/sh\n"), 0o755))
	}
	return dir
}

func TestFindPrefersTheVariable(t *testing.T) {
	pgtest.InLong(t)
	tmp := t.TempDir()
	named := binDir(t, tmp, "named")
	t.Setenv("PATH", binDir(t, tmp, "path"))
	t.Setenv("REBASE_PG_BIN", named)
	dir, err := pgserver.Find()
	require.NoError(t, err)
	require.Equal(t, named, dir)
}

func TestFindDoesNotPassOverAWrongVariable(t *testing.T) {
	pgtest.InLong(t)
	t.Setenv("PATH", binDir(t, t.TempDir(), "path"))
	t.Setenv("REBASE_PG_BIN", "/nowhere/bin")
	_, err := pgserver.Find()
	require.ErrorContains(t, err, `REBASE_PG_BIN="/nowhere/bin"`)
	var missing *pgserver.NotFoundError
	require.NotErrorAs(t, err, &missing, "so that no caller falls back to something else")
}

func TestFindTakesPathBeforeTheUsualPlaces(t *testing.T) {
	pgtest.InLong(t)
	tmp := t.TempDir()
	onPath := binDir(t, tmp, "path")
	binDir(t, tmp, "places", "18", "bin")
	half := filepath.Join(tmp, "half")
	require.NoError(t, os.MkdirAll(half, 0o755))
	require.NoError(t, os.WriteFile(filepath.Join(half, "postgres"), nil, 0o755))

	dir, err := pgserver.FindIn([]string{"", half, onPath}, []string{filepath.Join(tmp, "places", "*", "bin")})
	require.NoError(t, err)
	require.Equal(t, onPath, dir, "a directory with half the binaries doesn't count")
}

func TestFindTakesTheNewestVersionOfAPlace(t *testing.T) {
	pgtest.InLong(t)
	t.Parallel()
	tmp := t.TempDir()
	for _, v := range []string{"9.6", "18", "16", "latest"} {
		binDir(t, tmp, v, "bin")
	}
	empty := filepath.Join(tmp, "19", "bin") // a newer one that was removed
	require.NoError(t, os.MkdirAll(empty, 0o755))
	dir, err := pgserver.FindIn(nil, []string{filepath.Join(tmp, "nothing"), filepath.Join(tmp, "*", "bin")})
	require.NoError(t, err)
	require.Equal(t, filepath.Join(tmp, "18", "bin"), dir)
}

func TestNothingFoundNamesWhereItLooked(t *testing.T) {
	pgtest.InLong(t)
	t.Parallel()
	_, err := pgserver.FindIn([]string{t.TempDir()}, []string{"/nowhere/*/bin"})
	var missing *pgserver.NotFoundError
	require.ErrorAs(t, err, &missing)
	require.Equal(t, []string{"/nowhere/*/bin"}, missing.Looked)
	require.ErrorContains(t, err, "/nowhere/*/bin")
}

func TestBinDirWithoutServerIsAnError(t *testing.T) {
	pgtest.InLong(t)
	t.Parallel()
	_, err := pgserver.Start(t.Context(), pgserver.Config{BinDir: "/nowhere"})
	require.ErrorContains(t, err, `BinDir "/nowhere"`)
}

func TestFindPassesOverAServerThatIsTooOld(t *testing.T) { // not parallel: a fork could keep a new script open for writing
	pgtest.InLong(t)
	tmp := t.TempDir()
	server := func(name, version string) string {
		dir := binDir(t, tmp, name, "bin")
		script := "#!/bin/sh\necho 'postgres (PostgreSQL) " + version + "'\n"
		require.NoError(t, os.WriteFile(filepath.Join(dir, "postgres"), []byte(script), 0o755))
		return dir
	}
	old, current := server("path", "14.19 (Homebrew)"), server("installed", "15.0")
	dir, err := pgserver.FindIn([]string{old}, []string{current})
	require.NoError(t, err)
	require.Equal(t, current, dir)

	_, err = pgserver.FindIn([]string{old}, []string{old})
	require.True(t, pgserver.Missing(err), "so that the caller tries Docker and the download")
	require.ErrorContains(t, err, "version 15 or later")
}
