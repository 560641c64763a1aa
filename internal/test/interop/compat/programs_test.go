package compat

// The programs of the tests are built with the library of a release, or with today's. Those that today's library also
// builds are in this directory. The others are in testdata/programs, so they may use names that today's library lacks.

import (
	"archive/tar"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
	"testing"
	"testing/fstest"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgserver"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/internal/upkeep/lockfile"
)

// oldestOf has the oldest release with which each program is built.
var oldestOf = map[string]string{
	"worker":   schema3,
	"fill":     schema3,
	"features": schema10,
	"flows":    schema20,
	"tour":     schema23,
	"tries":    schema23,
	"families": schema29,
	"orders":   schema30,
	"batches":  schema33,
	"produce":  previous,
	"operate":  previous,
	"cancel":   previous,
}

// commands returns the programs that can be built with a library.
func commands(library string) (names []string) {
	if library == today {
		return []string{"worker", "flows", "tour", "orders"}
	}
	for _, name := range slices.Sorted(maps.Keys(oldestOf)) {
		if slices.Contains(since(oldestOf[name]), library) {
			names = append(names, name)
		}
	}
	return names
}

// commandLine is the name by which build returns cmd/rebase.
const commandLine = "rebase"

// built contains the programs by library and name.
var built = struct {
	sync.Mutex
	programs map[[2]string][]byte
}{programs: map[[2]string][]byte{}}

// build returns the path of a program that uses the library of a release, or today's.
func build(t *testing.T, release, name string) (program string) {
	t.Helper()
	built.Lock()
	defer built.Unlock()
	key := [2]string{release, name}
	if built.programs[key] == nil {
		built.programs[key] = compileLocked(t, release, name)
	}
	program = filepath.Join(t.TempDir(), name)
	syscall.ForkLock.RLock() // a file cannot be executed while a forked process has it open for writing
	defer syscall.ForkLock.RUnlock()
	require.NoError(t, os.WriteFile(program, built.programs[key], 0o755))
	return program
}

// The build cache cannot serve a new directory, so each release has a lasting one. The go command then decides what is out of
// date, and does not link a program again that is still there.
func compileLocked(t *testing.T, release, name string) (program []byte) {
	module, dir := "../../../..", t.TempDir()
	if release != today {
		if cache, err := os.UserCacheDir(); err == nil {
			dir = filepath.Join(cache, "rebase-releases", release)
		}
		require.NoError(t, os.MkdirAll(dir, 0o755))
		lock, err := pgserver.Lock(t.Context(), filepath.Join(dir, "lock"))
		require.NoError(t, err)
		defer lock.Close()
		module = filepath.Join(dir, "source")
		require.NoError(t, os.RemoveAll(module))
		require.NoError(t, os.CopyFS(module, released(t, release)))
	}
	cmd := exec.CommandContext(t.Context(), "go", "build", "-buildvcs=false", "-ldflags=-w", "-o", dir)
	cmd.Dir = module
	if release != today { // optimising a release would take longer than its programs run
		cmd.Args = append(cmd.Args, "-gcflags=github.com/rebasejobs/rebase/...=-N -l -dwarf=false")
	}
	if release != today || harness.Long() { // today's packages are in the build cache, with the versions that go.work selects
		cmd.Env = append(cmd.Environ(), "GOWORK=off")
	}
	if name == commandLine {
		require.NotEqual(t, today, release, "cmd/rebase has its own tests")
		cmd.Dir = filepath.Join(module, "cmd", commandLine)
		useOwnLibrary(t, cmd.Dir)
	} else {
		cmd.Args = append(cmd.Args, "./internal/test/interop/compat/"+name)
	}
	out, err := cmd.CombinedOutput()
	require.NoError(t, err, string(out))
	program, err = os.ReadFile(filepath.Join(dir, name))
	require.NoError(t, err)
	return program
}

// useOwnLibrary makes a copy of cmd/rebase use the library of its own commit, instead of the earlier one that it requires.
func useOwnLibrary(t *testing.T, dir string) {
	out, err := exec.CommandContext(t.Context(), "go", "mod", "edit", "-replace=github.com/rebasejobs/rebase=../..", filepath.Join(dir, "go.mod")).CombinedOutput()
	require.NoError(t, err, string(out))
}

// skipInADownloadedModule lets a user's "go test all" pass, even in the user's CI. Only a clone has testdata.
func skipInADownloadedModule(t testing.TB) {
	if _, err := os.Stat("testdata"); errors.Is(err, fs.ErrNotExist) && os.Getenv("REBASE_TEST_REQUIRE_ALL") == "" {
		t.Skip("needs a clone of the repository")
	}
}

// git runs a command in the repository, and returns its output.
func git(args ...string) ([]byte, error) {
	var stderr bytes.Buffer
	cmd := exec.Command("git", args...)
	cmd.Dir = harness.Root(".")
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("%s: %w: %s", cmd, err, bytes.TrimSpace(stderr.Bytes()))
	}
	return out, nil
}

// archiveOf returns the files of a release as a tar archive, without its tests.
func archiveOf(t testing.TB, release string) []byte {
	t.Helper()
	commit := release + "^{commit}"
	if _, err := git("cat-file", "-e", commit); err != nil {
		const reason = "needs the commit %s; in a shallow clone, run git fetch --unshallow: %v"
		if os.Getenv("CI") == "true" {
			t.Fatalf(reason, release, err)
		}
		t.Skipf(reason, release, err)
	}
	// On Windows, git would otherwise change the line endings of the releases that have no .gitattributes.
	archive, err := git("-c", "core.autocrlf=false", "archive", commit, ":(exclude)internal/test", ":(exclude,glob)**/*_test.go")
	require.NoError(t, err)
	return archive
}

// sources contains the results of released.
var sources sync.Map

// released returns the sources of a release, and the programs of this package.
func released(t testing.TB, release string) fs.FS {
	t.Helper()
	if files, ok := sources.Load(release); ok {
		return files.(fs.FS)
	}
	skipInADownloadedModule(t)
	files := fstest.MapFS{}
	for archive := tar.NewReader(bytes.NewReader(archiveOf(t, release))); ; {
		header, err := archive.Next()
		if err == io.EOF {
			break
		}
		require.NoError(t, err)
		if header.Typeflag == tar.TypeReg {
			content, err := io.ReadAll(archive)
			require.NoError(t, err)
			files[header.Name] = &fstest.MapFile{Data: content}
		}
	}
	for _, name := range commands(release) {
		dir := name
		if !slices.Contains(commands(today), name) {
			dir = filepath.Join("testdata", "programs", name)
		}
		source, err := os.ReadFile(filepath.Join(dir, "main.go"))
		require.NoError(t, err)
		files["internal/test/interop/compat/"+name+"/main.go"] = &fstest.MapFile{Data: source}
	}
	sources.Store(release, files)
	return files
}

// versionOf returns the version of a release's schema.
func versionOf(t testing.TB, release string) int {
	migrations, err := fs.Glob(released(t, release), "migrations/*.sql")
	require.NoError(t, err)
	return len(migrations)
}

// workers builds the program worker with the library of the previous release, and with today's.
func workers(t *testing.T) (last, current string) {
	t.Helper()
	return build(t, previous, "worker"), build(t, today, "worker")
}

// run runs a program to its end.
func run(t *testing.T, program string, pool *pgxpool.Pool, args ...string) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), program, args...)
	cmd.Env = append(os.Environ(), "DATABASE_URL="+pgtest.URL(t, pool))
	out, err := cmd.CombinedOutput()
	require.NoError(t, err, string(out))
}

// start runs a worker that serves the task. The returned function kills it.
func start(t *testing.T, program string, pool *pgxpool.Pool, task string, env ...string) (kill func()) {
	t.Helper()
	cmd := exec.Command(program)
	cmd.Env = append(os.Environ(), "DATABASE_URL="+pgtest.URL(t, pool), "TASK="+task)
	cmd.Env = append(cmd.Env, env...)
	cmd.Stderr = t.Output()
	_, err := cmd.StdinPipe()
	require.NoError(t, err)
	require.NoError(t, cmd.Start())
	kill = func() {
		_ = cmd.Process.Kill() // it may have ended
		_ = cmd.Wait()
	}
	t.Cleanup(func() { lockfile.RemoveOf(cmd.Process.Pid) })
	t.Cleanup(kill)
	return kill
}

func enqueue(t *testing.T, q *rebase.Queue, task string, n, ms int) {
	t.Helper()
	items := make([]rebase.Item, n)
	for i := range items {
		items[i] = rebase.Item{Task: task, Payload: ms}
	}
	_, err := q.EnqueueMany(t.Context(), items)
	require.NoError(t, err)
}

// until waits for a condition over the table of jobs.
func until(t *testing.T, pool *pgxpool.Pool, condition string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 60*time.Second)
	defer cancel()
	for yes := false; !yes; {
		require.NoError(t, pool.QueryRow(ctx, "select "+condition+" from rebase.jobs, pg_sleep(0.1)").Scan(&yes), condition)
	}
}
