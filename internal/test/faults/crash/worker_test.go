//go:build unix

// A worker process: this program again, with an environment that makes it one. It runs the
// library as a service would and nothing else; SIGTERM ends it as it would a service. It
// also ends when its standard input does, that is with the process that started it, so
// none survives a run that was interrupted.

package crash

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/child"
)

// task is the one task of all jobs here.
const task = "crash"

// WorkerConfig is the configuration of a worker process.
type WorkerConfig struct {
	URL         string
	Name        string
	Concurrency int
	Visibility  time.Duration
	Shutdown    time.Duration // zero: the library's default
	LockFile    bool          // off in tests of leases
	Once        bool          // RunOnce instead of Run
	Imports     bool          // the process runs serveImports
	Siblings    int           // more workers in the process
	Linger      bool          // the process continues when Run has returned
	Mount       string        // a shell command that prepares a mount namespace for the process
	User        int           // zero: that of the parent
}

// Payload is the instruction for a job's handler.
type Payload struct {
	N    int64         `json:"n"`              // the enqueuer's own number, never used twice
	For  time.Duration `json:"for"`            // how long it takes
	Does string        `json:"does,omitempty"` // one of the words below
}

const (
	doesFail     = "fail"     // fails at its first run
	doesPoison   = "poison"   // kills its process
	doesDeaf     = "deaf"     // ignores its context
	doesComplete = "complete" // has an effect and ends by CompleteTx, then waits before it commits
	doesQuery    = "query"    // waits in a query and returns its error as it is
)

// contain imitates a container. It starts the program again in a mount namespace, with the same process id.
func (c WorkerConfig) contain() error {
	if c.Mount != "" && os.Getenv("CONTAINED") == "" {
		return syscall.Exec("/usr/bin/env", []string{"env", "CONTAINED=1", "unshare", "-m", "sh", "-c", c.Mount + ` && exec "$0"`, os.Args[0]}, os.Environ())
	}
	if c.User != 0 {
		return syscall.Setuid(c.User)
	}
	return nil
}

func serve(ctx context.Context, c WorkerConfig) error {
	if c.Imports {
		return serveImports(ctx, c.URL)
	}
	if err := c.contain(); err != nil {
		return err
	}
	pool, err := child.NewPool(context.WithoutCancel(ctx), c.URL, c.Name, 2)
	if err != nil {
		return err
	}
	defer pool.Close()
	notes, err := child.NewPool(context.WithoutCancel(ctx), c.URL, c.Name, c.Concurrency+1)
	if err != nil {
		return err
	}
	h := &handlers{record: record{pool: notes, process: c.Name}}
	q := rebase.New(pool, &rebase.Options{Logger: slog.New(slog.NewTextHandler(os.Stderr, nil))})
	ended := make(chan error)
	for range 1 + c.Siblings {
		w := rebase.NewWorker(q, &rebase.WorkerOptions{
			Name: c.Name, Concurrency: c.Concurrency, VisibilityTimeout: c.Visibility, ShutdownTimeout: c.Shutdown, NoLockFile: !c.LockFile,
		})
		rebase.Handle(w, task, h.handle, nil)
		if c.Once {
			_, err := w.RunOnce(ctx)
			return err
		}
		go func() { ended <- w.Run(ctx) }()
	}
	for range 1 + c.Siblings {
		err = errors.Join(err, <-ended)
	}
	if c.Linger {
		select {}
	}
	return err // the notes' pool ends with the process: handlers may still be running
}

type handlers struct{ record record }

// handle follows the payload's instruction, and records the begin and the end.
func (h *handlers) handle(ctx context.Context, job *rebase.Job, p Payload) error {
	h.record.begin(job, p.N)
	err := h.do(ctx, job, p)
	h.record.end(ctx, job, err)
	return err
}

func (h *handlers) do(ctx context.Context, job *rebase.Job, p Payload) error {
	switch p.Does {
	case doesPoison:
		if err := syscall.Kill(os.Getpid(), syscall.SIGKILL); err != nil {
			return err
		}
		select {} // the signal is on its way
	case doesDeaf:
		child.Pause(context.WithoutCancel(ctx), p.For)
		return nil
	case doesComplete:
		return h.complete(ctx, job, p.For)
	case doesQuery:
		_, err := h.record.pool.Exec(ctx, "select pg_sleep($1)", p.For.Seconds())
		return err
	}
	if err := child.Pause(ctx, p.For); err != nil {
		return err
	}
	if p.Does == doesFail && job.Runs == 1 {
		return errors.New("an ordinary failure")
	}
	return nil
}

// complete makes one row of crash.effects and the job's end one commit.
func (h *handlers) complete(ctx context.Context, job *rebase.Job, wait time.Duration) error {
	return pgx.BeginFunc(ctx, h.record.pool, func(tx pgx.Tx) error {
		if _, err := tx.Exec(ctx, "insert into crash.effects (job, fence) values ($1, $2)", job.ID, job.Fence); err != nil {
			return err
		}
		if err := job.CompleteTx(ctx, tx); err != nil {
			return err
		}
		return child.Pause(ctx, wait)
	})
}
