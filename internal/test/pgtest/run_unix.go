//go:build unix

// The servers of a `go test` run. A test binary has a server to itself, so that the open transactions, the locks and the
// connections of one package do not affect another. When the binary ends, the next one gets its server, because starting a
// server takes longer than the tests of many packages. A run thus has as many servers as it runs packages at the same time.
//
// The binaries have the same parent, the go command. So the run is keyed by the parent's pid and start time, and the
// parent owns the servers: they end with the run, even if the run is killed.
//
// The run's directory has a lock file and an address for each server. A binary holds one of these locks until it ends.

package pgtest

import (
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"

	"github.com/rebasejobs/rebase/internal/test/pgserver"
)

// run is a `go test` run that this process is part of.
type run struct {
	pid int // of the go command
	dir string
}

// currentRun returns the run, or false if the test binary was started by hand,
// by a debugger or by anything else than the go command.
func currentRun() (run, bool) {
	pid := os.Getppid()
	if commandName(pid) != "go" {
		return run{}, false
	}
	id, err := pgserver.Identity(pid)
	if err != nil {
		return run{}, false // it has ended meanwhile
	}
	h := fnv.New64a()
	h.Write([]byte(id))
	name := fmt.Sprintf("rebase-test-%d-%d-%x", os.Geteuid(), pid, h.Sum64())
	return run{pid: pid, dir: filepath.Join(pgserver.TempDir(), name)}, true
}

// commandName returns the name of a process's program, or "" if it is unknown.
func commandName(pid int) string {
	if comm, err := os.ReadFile(filepath.Join("/proc", strconv.Itoa(pid), "comm")); err == nil {
		return strings.TrimSpace(string(comm))
	}
	out, err := exec.Command("ps", "-o", "comm=", "-p", strconv.Itoa(pid)).Output()
	if err != nil {
		return ""
	}
	return filepath.Base(strings.TrimSpace(string(out)))
}

// server returns the address of a server that no other binary uses until release is called or this process ends.
func (r run) server(ctx context.Context) (url string, release func() error, err error) {
	if err := r.makeDir(); err != nil {
		return "", nil, err
	}
	number, lock, err := r.reserve()
	if err != nil {
		return "", nil, err
	}
	url, err = r.address(ctx, number)
	if err != nil {
		return "", nil, errors.Join(err, lock.Close())
	}
	return url, lock.Close, nil
}

// reserve locks the first server that is not in use, and returns its number.
func (r run) reserve() (number int, lock *os.File, err error) {
	for number = 0; ; number++ {
		lock, err = pgserver.TryLock(filepath.Join(r.dir, fmt.Sprint("lock-", number)))
		if !errors.Is(err, syscall.EWOULDBLOCK) {
			return number, lock, err
		}
	}
}

// address returns the address of a reserved server. It starts the server if no earlier binary has.
func (r run) address(ctx context.Context, number int) (string, error) {
	file := filepath.Join(r.dir, fmt.Sprint("url-", number))
	content, err := os.ReadFile(file)
	// The end of the line proves that its writer was not killed halfway.
	if url, whole := strings.CutSuffix(string(content), "\n"); err == nil && whole {
		return url, nil
	}
	// The server belongs to the run, so this process does not stop it.
	url, _, err := pgserver.Any(ctx, pgserver.Config{Owner: r.pid, AlsoRemove: r.dir})
	if err != nil {
		return "", err
	}
	return url, os.WriteFile(file, []byte(url+"\n"), 0o600)
}

// makeDir makes the run's directory, or accepts the one that is there if it is
// ours: others can write to the directory that it lies in.
func (r run) makeDir() error {
	err := os.Mkdir(r.dir, 0o700)
	if !errors.Is(err, os.ErrExist) {
		return err
	}
	info, err := os.Lstat(r.dir)
	if err != nil {
		return err
	}
	owner, known := info.Sys().(*syscall.Stat_t)
	if !info.IsDir() || !known || int(owner.Uid) != os.Geteuid() {
		return fmt.Errorf("%s is not a directory of this user", r.dir)
	}
	return nil
}
