package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"os"
	"os/exec"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/rebasejobs/rebase"
)

// The worker process: the code that declares the schedules, and the type with which the parent
// starts and stops it.

// These environment variables make a process a worker, and contain its name and its database.
const (
	nameVariable = "REBASE_EXAMPLE_WORKER"
	urlVariable  = "REBASE_EXAMPLE_URL"
	runVariable  = "REBASE_EXAMPLE_RUN"
)

// scheduleNames are the ids of the schedules of one run of the example. In a service they are
// constants. Here, a second run in the same minute needs other ids, because each slot of a
// schedule fires only once.
type scheduleNames struct{ run, report, nightly string }

func newNames() scheduleNames { return namesOf(fmt.Sprintf("%08x", rand.Uint32())) }

func namesOf(run string) scheduleNames {
	return scheduleNames{run, "cron-report-" + run, "cron-nightly-" + run}
}

// work runs a worker. It ends when its standard input is closed, so it never outlives its parent.
func work(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		_, _ = io.Copy(io.Discard, os.Stdin) // an error also ends it
		cancel()
	}()
	pool, err := pgxpool.New(ctx, os.Getenv(urlVariable))
	if err != nil {
		return err
	}
	defer pool.Close()
	name, names := os.Getenv(nameVariable), namesOf(os.Getenv(runVariable))
	worker := rebase.NewWorker(rebase.New(pool, nil), &rebase.WorkerOptions{
		Name:   name,
		Logger: slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelWarn})),
	})
	task := rebase.Task[string]("cron-task-" + names.run)
	task.Handle(worker, recorder(pool, name), nil)

	task.Schedule(worker, rebase.Schedule{ID: names.report, Cron: "* * * * *"}, names.report)
	task.Schedule(worker, rebase.Schedule{ID: names.nightly, Cron: "30 2 * * *", Zone: "Europe/Berlin"}, names.nightly)
	return worker.Run(ctx)
}

// recorder returns the handler. It inserts a row in the transaction that ends its job.
func recorder(pool *pgxpool.Pool, worker string) func(context.Context, *rebase.Job, string) error {
	return func(ctx context.Context, job *rebase.Job, schedule string) error {
		return pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
			_, err := tx.Exec(ctx, `insert into rebase_cron.ran (job_id, schedule, worker) values ($1, $2, $3)`, job.ID, schedule, worker)
			if err != nil {
				return err
			}
			return job.CompleteTx(ctx, tx)
		})
	}
}

// A process is a worker as its parent sees it.
type process struct {
	cmd   *exec.Cmd
	stdin io.Closer
}

func startWorker(ctx context.Context, name, url string, names scheduleNames) (*process, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	cmd := exec.CommandContext(ctx, self)
	cmd.Env = append(os.Environ(), nameVariable+"="+name+"-"+names.run, urlVariable+"="+url, runVariable+"="+names.run)
	cmd.Stderr = os.Stderr // its log
	stdin, err := cmd.StdinPipe()
	if err != nil {
		return nil, err
	}
	return &process{cmd, stdin}, cmd.Start()
}

// kill ends the process after an error. If it has already ended, kill has no effect.
func (p *process) kill() {
	_ = p.cmd.Process.Kill() // fails if the process has already ended
	_ = p.cmd.Wait()         // returns "signal: killed"
}

// stop makes the worker shut down in order, and waits for its end.
func (p *process) stop() error {
	return errors.Join(p.stdin.Close(), p.cmd.Wait())
}
