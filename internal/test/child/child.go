// Package child starts the running program again, as worker processes that can be killed, frozen and ended.
package child

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/otherschema"
)

// env contains the configuration of a child. A process without it is not one.
const env = "REBASE_TEST_CHILD"

// Is reports whether this process is a child.
func Is() bool { return os.Getenv(env) != "" }

// Config reads the configuration of this child.
func Config(c any) error { return json.Unmarshal([]byte(os.Getenv(env)), c) }

// Main is the main function of a child that runs a worker until SIGTERM. It returns the exit code: 0 after a clean shutdown, 3 if
// jobs were still running, and 1 or 2 after another error. The child also ends with its standard input, and therefore with the
// process that started it.
func Main[C any](serve func(context.Context, C) error) int {
	var c C
	if err := Config(&c); err != nil {
		fmt.Fprintln(os.Stderr, "worker:", err)
		return 2
	}
	go func() {
		_, _ = io.Copy(io.Discard, os.Stdin) // only its end matters
		os.Exit(4)
	}()
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	fmt.Fprintln(os.Stderr, "worker: SIGTERM now ends this process in order") // Terminate waits for this line
	err := serve(ctx, c)
	if err == nil {
		return 0
	}
	fmt.Fprintln(os.Stderr, "worker:", err)
	if _, left := errors.AsType[*rebase.ShutdownError](err); left {
		return 3
	}
	return 1
}

// Command returns the command that starts this program as a child.
func Command(config any) (*exec.Cmd, error) {
	program, err := os.Executable()
	if err != nil {
		return nil, err
	}
	raw, err := json.Marshal(config)
	if err != nil {
		return nil, err
	}
	cmd := exec.Command(program)
	// The race detector would make each process wait for a second before it ends. It must stop at a race, because
	// a process that is killed later has no exit code with which to report it.
	cmd.Env = append(os.Environ(), env+"="+string(raw), "GORACE=atexit_sleep_ms=0 halt_on_error=1 "+os.Getenv("GORACE"))
	return cmd, nil
}

// A Process is a child that runs Main.
type Process struct {
	Name string
	Log  string        // the file with its output
	Done chan struct{} // closed when it has ended
	cmd  *exec.Cmd
}

// Start starts a child. ended is called when it has ended, before Done is closed; it may be nil.
func Start(name, log string, config any, ended func(*os.ProcessState)) (*Process, error) {
	cmd, err := Command(config)
	if err != nil {
		return nil, err
	}
	file, err := os.Create(log)
	if err != nil {
		return nil, err
	}
	defer file.Close() // the child has its own
	cmd.Stdout, cmd.Stderr = file, file
	if _, err := cmd.StdinPipe(); err != nil { // see Main
		return nil, err
	}
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	p := &Process{Name: name, Log: log, Done: make(chan struct{}), cmd: cmd}
	go func() {
		defer close(p.Done)
		_ = cmd.Wait() // how it ended is in ProcessState
		if ended != nil {
			ended(cmd.ProcessState)
		}
	}()
	return p, nil
}

// Alive reports whether the process is still running.
func (p *Process) Alive() bool {
	select {
	case <-p.Done:
		return false
	default:
		return true
	}
}

// Code returns the exit code of a process that has ended.
func (p *Process) Code() int { return p.cmd.ProcessState.ExitCode() }

// Signal sends a signal, unless the process has ended.
func (p *Process) Signal(sig os.Signal) error {
	if err := p.cmd.Process.Signal(sig); err != nil && !errors.Is(err, os.ErrProcessDone) {
		return err
	}
	return nil
}

// Kill sends SIGKILL and waits for the end.
func (p *Process) Kill() error {
	if err := p.Signal(os.Kill); err != nil {
		return err
	}
	<-p.Done
	return nil
}

// Listens waits until SIGTERM ends the process in order, or until it has ended. Earlier, the signal would kill it.
func (p *Process) Listens(ctx context.Context) error {
	for p.Alive() {
		if log, err := os.Stat(p.Log); err != nil || log.Size() > 0 {
			return err
		}
		if err := Pause(ctx, 2*time.Millisecond); err != nil {
			return err
		}
	}
	return nil
}

// Await waits for the end and returns the exit code.
func (p *Process) Await(ctx context.Context) (code int, err error) {
	select {
	case <-p.Done:
		return p.Code(), nil
	case <-ctx.Done():
		return 0, fmt.Errorf("%s does not end: %w", p.Name, context.Cause(ctx))
	}
}

// Pause waits. If ctx ends first, it returns the cause.
func Pause(ctx context.Context, d time.Duration) error {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// NewPool opens a pool of at most n connections, which the server knows by the name.
func NewPool(ctx context.Context, url, name string, n int) (*pgxpool.Pool, error) {
	config, err := otherschema.ParseConfig(url)
	if err != nil {
		return nil, err
	}
	config.MaxConns = int32(n)
	config.ConnConfig.RuntimeParams["application_name"] = name
	return pgxpool.NewWithConfig(ctx, config)
}
