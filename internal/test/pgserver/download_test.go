//go:build unix

// A server on loopback replaces the releases of micromamba. Its micromamba is a script that records its calls.

package pgserver_test

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/test/pgserver"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// $7 is the prefix, and $8 the first argument of the step.
const fakeMicromamba = `#!/bin/sh
PATH=/usr/bin:/bin
printf '%s ' "$8" >>"$CALLS"
case "$8 ${12}" in
'--download-only postgresql=18.0=h1_0') mkdir "$CONDA_PKGS_DIRS" && printf package >"$CONDA_PKGS_DIRS/postgresql-18.0-h1_0.conda" ;;
--offline* | --override-channels*) mkdir -p "$7/bin" && ln -s /bin/sh "$7/bin/initdb" && ln -s /bin/sh "$7/bin/postgres" ;;
esac
`

// A bareMachine has neither PostgreSQL nor Docker nor micromamba.
type bareMachine struct {
	cache, callFile string
	announced       *strings.Builder
}

// newBareMachine pins a version of micromamba, and the hashes of the two contents. If pkg is "", it pins no package.
func newBareMachine(t *testing.T, version, micromamba, pkg string) bareMachine {
	tools := t.TempDir()
	m := bareMachine{cache: t.TempDir(), callFile: filepath.Join(tools, "calls")}
	require.NoError(t, os.WriteFile(filepath.Join(tools, "dnf"), nil, 0o755))
	t.Setenv("PATH", tools)
	t.Setenv("REBASE_PG_BIN", "")
	t.Setenv("CALLS", m.callFile)
	pgserver.HidePlaces(t)
	mux := http.NewServeMux()
	mux.HandleFunc("/1/micromamba", func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, fakeMicromamba) })
	releases := httptest.NewServer(mux)
	t.Cleanup(releases.Close)
	pins := fmt.Sprintf("%x %s/micromamba\n", sha256.Sum256([]byte(micromamba)), version)
	if pkg != "" {
		pins += fmt.Sprintf("%x postgresql-18.0-h1_0.conda\n", sha256.Sum256([]byte(pkg)))
	}
	m.announced = pgserver.DownloadFrom(t, m.cache, releases.URL, pins)
	return m
}

func (m bareMachine) calls() string {
	calls, _ := os.ReadFile(m.callFile) // it is missing if micromamba never ran
	return strings.TrimSpace(string(calls))
}

func TestParallelCallersShareOneDownload(t *testing.T) {
	pgtest.InLong(t)
	m := newBareMachine(t, "1", fakeMicromamba, "package")
	dirs, errs := make([]string, 4), make([]error, 4)
	var all sync.WaitGroup
	for i := range dirs {
		all.Go(func() { dirs[i], errs[i] = pgserver.Binaries(t.Context()) })
	}
	all.Wait()
	require.NoError(t, errors.Join(errs...))
	require.Len(t, slices.Compact(dirs), 1)
	require.FileExists(t, filepath.Join(dirs[0], "postgres"))
	require.Equal(t, "--download-only --offline", m.calls())
	require.Regexp(t, "conda-forge.*/1/micromamba", m.announced.String())
}

func TestThePinnedInstallerChoosesThePackagesIfNoneIsPinned(t *testing.T) {
	pgtest.InLong(t)
	m := newBareMachine(t, "1", fakeMicromamba, "")
	bin, err := pgserver.Binaries(t.Context())
	require.NoError(t, err)
	require.FileExists(t, filepath.Join(bin, "postgres"))
	require.Equal(t, "--override-channels", m.calls())
}

func TestOnlyASystemWithoutGlibcIsRefusedForItsMusl(t *testing.T) {
	pgtest.InLong(t)
	t.Parallel()
	require.True(t, pgserver.HasOnlyMusl(fstest.MapFS{"lib/ld-musl-x86_64.so.1": {}}))
	require.False(t, pgserver.HasOnlyMusl(fstest.MapFS{"lib/ld-musl-x86_64.so.1": {}, "etc/ld.so.cache": {}}))
	require.False(t, pgserver.HasOnlyMusl(fstest.MapFS{}), "macOS")
}

func TestAnInterruptedDownloadIsRepeated(t *testing.T) {
	pgtest.InLong(t)
	m := newBareMachine(t, "1", fakeMicromamba, "package")
	for range 2 {
		bin, err := pgserver.Binaries(t.Context())
		require.NoError(t, err)
		require.NoError(t, os.Remove(filepath.Join(bin, "../../complete")))
	}
	require.Equal(t, 2, strings.Count(m.calls(), "--offline"))
}

func TestAFailedDownloadInstallsNothingAndNamesTheAlternatives(t *testing.T) {
	pgtest.InLong(t)
	for _, c := range []struct{ want, version, micromamba, pkg, calls string }{
		{"404 Not Found", "2", fakeMicromamba, "package", ""},
		{"micromamba has the SHA-256 hash", "1", "another program", "package", ""},
		{"micromamba has the SHA-256", "1", "another program", "", ""},
		{"h1_0.conda has the SHA-256 hash", "1", fakeMicromamba, "another package", "--download-only"},
	} {
		t.Run(c.want, func(t *testing.T) {
			m := newBareMachine(t, c.version, c.micromamba, c.pkg)
			_, _, err := pgserver.Any(t.Context(), pgserver.Config{})
			for _, part := range []string{c.want, "docker", "REBASE_PG_BIN", "dnf install -y postgresql-server"} {
				require.ErrorContains(t, err, part)
			}
			require.True(t, pgserver.Missing(err))
			require.Equal(t, c.calls, m.calls())
			left, err := os.ReadDir(m.cache)
			require.NoError(t, err)
			require.Len(t, left, 1, "only the lock")
		})
	}
}
