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
	"runtime"
	"strconv"
	"strings"
	"syscall"
	"time"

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

// A place is the right to use one of the run's servers. The process keeps it until it ends.
type place struct {
	run    run
	number int
	lock   *os.File // never closed; the reference prevents that the garbage collector closes it
}

// reserve returns the first free place of the run, or nil if this process is not part of a run.
//
// There are two places for each core. Further packages wait here, because each one runs many tests at the same time: more of
// them would finish no sooner, and would delay each other's round trips by seconds.
func reserve() (*place, error) {
	r, ok := currentRun()
	if !ok {
		return nil, nil
	}
	if err := r.makeDir(); err != nil {
		return nil, err
	}
	for {
		for number := range 2 * runtime.GOMAXPROCS(0) {
			lock, err := pgserver.TryLock(filepath.Join(r.dir, fmt.Sprint("lock-", number)))
			if err == nil {
				return &place{run: r, number: number, lock: lock}, nil
			}
			if !errors.Is(err, syscall.EWOULDBLOCK) {
				return nil, err
			}
		}
		time.Sleep(50 * time.Millisecond)
	}
}

// server returns the address of the place's server. It starts the server if no earlier binary has.
func (p *place) server(ctx context.Context) (string, error) {
	file := filepath.Join(p.run.dir, fmt.Sprint("url-", p.number))
	content, err := os.ReadFile(file)
	// The end of the line proves that its writer was not killed halfway.
	if url, whole := strings.CutSuffix(string(content), "\n"); err == nil && whole {
		return url, nil
	}
	// The server belongs to the run, so this process does not stop it.
	url, _, err := pgserver.Any(ctx, pgserver.Config{Owner: p.run.pid, AlsoRemove: p.run.dir})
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
