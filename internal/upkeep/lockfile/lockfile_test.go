//go:build linux || darwin

package lockfile

import (
	"errors"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// The tests are not parallel, because a fork shares all locks until its exec.

func take(t *testing.T, dir, database, address string) *Lock {
	l, err := Take(dir, database, address, "reader")
	require.NoError(t, err)
	t.Cleanup(l.Release)
	return l
}

// victim returns a file as if of another process. Closing the file is the end of that process.
func victim(t *testing.T) (dir, path string, file *os.File) {
	dir = filepath.Join(t.TempDir(), "locks")
	l, err := Take(dir, "db", "here", "victim")
	require.NoError(t, err)
	path = strings.Replace(l.path, process, "other", 1)
	require.NoError(t, os.Rename(l.path, path))
	return dir, path, l.file
}

func age(t *testing.T, path string) {
	require.NoError(t, os.Chtimes(path, time.Time{}, time.Now().Add(-2*keep)))
}

func TestOtherDatabasesAndCopiesLeaveTheProof(t *testing.T) {
	dir, path, file := victim(t)
	require.NoError(t, file.Close())
	require.Empty(t, take(t, dir, "other", "here").Deaths())
	for _, address := range []string{"copy", "here"} {
		deaths := take(t, dir, "db", address).Deaths()
		require.Len(t, deaths, 1)
		require.Equal(t, "victim", deaths[0].Worker)
		require.False(t, deaths[0].Final)
		deaths[0].Forget()
	}
	require.NoFileExists(t, path)
}

func TestAnyWorkerDeletesAnOldFileUnlessItIsLocked(t *testing.T) {
	dir, path, file := victim(t)
	age(t, path)
	same, other := take(t, dir, "db", "here"), take(t, dir, "other", "there")
	require.Empty(t, append(same.Deaths(), other.Deaths()...))
	require.NoError(t, file.Close())
	require.Equal(t, []Death{{Worker: "victim", Final: true, path: path}}, same.Deaths())
	require.Empty(t, other.Deaths())
	same.Release()
	other.Release()
	require.NoError(t, os.Remove(dir), "it is empty")
}

func TestAChildProcessDoesNotInheritTheLock(t *testing.T) {
	dir, _, file := victim(t)
	child := exec.CommandContext(t.Context(), "sleep", "600")
	require.NoError(t, child.Start())
	t.Cleanup(func() { _ = child.Wait() }) // the context kills it
	require.NoError(t, file.Close())
	reader := take(t, dir, "db", "here")
	require.Eventually(t, func() bool { return len(reader.Deaths()) == 1 }, time.Minute, time.Millisecond)
}

// Another user who creates the directory first only makes jobs wait for their leases.
func TestADoubtfulFileProvesNothing(t *testing.T) {
	for name, spoil := range map[string]func(path string) error{
		"empty":                 func(path string) error { return os.Truncate(path, 0) },
		"incomplete":            func(path string) error { return os.Truncate(path, 3) },
		"open to others":        func(path string) error { return os.Chmod(path, 0o666) },
		"in an open directory":  func(path string) error { return os.Chmod(filepath.Dir(path), 0o777) },
		"writable by the group": func(path string) error { return os.Chmod(path, 0o620) },
		"writable by others":    func(path string) error { return os.Chmod(path, 0o602) },
		"a pipe":                func(path string) error { return errors.Join(os.Remove(path), syscall.Mkfifo(path, 0o600)) },
		"a copy": func(path string) error {
			return errors.Join(os.Rename(path, path+"-x"), os.WriteFile(path, []byte("victim"), 0o600))
		},
		"a link": func(path string) error { return errors.Join(os.Rename(path, path+"-x"), os.Symlink(path+"-x", path)) },
		"in a linked directory": func(path string) error {
			dir := filepath.Dir(path)
			return errors.Join(os.Rename(dir, dir+"-x"), os.Symlink(dir+"-x", dir))
		},
	} {
		t.Run(name, func(t *testing.T) {
			dir, path, file := victim(t)
			reader := take(t, dir, "db", "here")
			require.NoError(t, file.Close())
			require.NoError(t, spoil(path))
			age(t, path)
			require.Empty(t, reader.Deaths())
		})
	}
}

func TestAWorkerCreatesItsFileAgainIfItIsGone(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "locks")
	l, err := Take(dir, "db", "here", "victim")
	require.NoError(t, err)
	require.NoError(t, os.RemoveAll(dir))
	require.Empty(t, l.Deaths())
	require.NoError(t, os.Rename(l.path, strings.Replace(l.path, process, "other", 1)))
	reader := take(t, dir, "db", "here")
	require.Empty(t, reader.Deaths(), "the new file is locked")
	require.NoError(t, l.file.Close())
	require.Len(t, reader.Deaths(), 1)
}

func TestASymbolicLinkProvesNoDeath(t *testing.T) {
	dir, path, file := victim(t)
	require.NoError(t, errors.Join(file.Close(), os.Rename(path, path+"-x"), os.Symlink(path+"-x", path)))
	require.Empty(t, take(t, dir, "db", "here").Deaths())
}

// Only root could give a file to another user, so the test changes the owner in the file's description.
func TestAFileOfAnotherUserIsNotPrivate(t *testing.T) {
	info, err := os.Stat(take(t, filepath.Join(t.TempDir(), "locks"), "db", "here").path)
	require.NoError(t, err)
	require.True(t, private(info))
	info.Sys().(*syscall.Stat_t).Uid++
	require.False(t, private(info))
}

func TestAWorkerCreatesNoFileInADirectoryThatOthersCanWrite(t *testing.T) {
	dir := t.TempDir()
	require.NoError(t, os.Chmod(dir, 0o777))
	_, err := Take(dir, "db", "here", "victim")
	require.ErrorContains(t, err, "not a private directory")
}

// As on a file system that ignores locks, the reader of the path finds no lock.
func TestALockWithoutEffectIsAnError(t *testing.T) {
	path := filepath.Join(t.TempDir(), "file")
	file, err := os.Create(path)
	require.NoError(t, err)
	defer file.Close()
	require.NoError(t, errors.Join(os.Remove(path), os.WriteFile(path, nil, 0o600)))
	require.ErrorContains(t, lock(file), "has no effect")
}

func TestAFileThatItsWorkerHasNotLockedYetStays(t *testing.T) {
	dir, path, file := victim(t)
	require.NoError(t, errors.Join(file.Truncate(0), file.Close()))
	require.Empty(t, take(t, dir, "db", "here").Deaths())
	require.FileExists(t, path)
}

// The reader gets the lock after the release, while the worker's process is alive.
func TestAReleasedFileNamesNoWorkerToAReaderThatHasOpenedIt(t *testing.T) {
	l := take(t, filepath.Join(t.TempDir(), "locks"), "db", "here")
	opened, err := os.Open(l.path)
	require.NoError(t, err)
	defer opened.Close()
	l.Release()
	content, err := io.ReadAll(opened)
	require.NoError(t, err)
	require.Empty(t, content)
}

func TestADeathIsFinalWhenNoClaimCanFollowTheLastCheck(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir, path, file := victim(t)
		require.NoError(t, file.Close())
		reader := take(t, dir, "db", "here")
		for silent, final := range map[time.Duration]bool{
			15 * time.Second: false,
			16 * time.Second: true,
			-time.Hour:       true, // the clock was set back
		} {
			require.NoError(t, os.Chtimes(path, time.Time{}, time.Now().Add(-silent)))
			require.Equal(t, []Death{{Worker: "victim", Final: final, path: path}}, reader.Deaths(), silent)
		}
		info, err := os.Stat(reader.path)
		require.NoError(t, err)
		require.WithinDuration(t, time.Now(), info.ModTime(), 0, "a check is a sign of life")
	})
}
