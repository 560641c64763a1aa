package main

// The publisher: a worker in a process of its own, which is this program, started again. The
// parent can stop it or kill it.

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/exec"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/rebasejobs/rebase"
)

// The variables of a publisher's process.
const (
	databaseVariable = "REBASE_OUTBOX_DATABASE"
	brokerVariable   = "REBASE_OUTBOX_BROKER"
	stuckVariable    = "REBASE_OUTBOX_STUCK" // if not empty, no job ends after its publish
)

// work is the program of a publisher. It ends when its standard input is closed, so that it
// does not outlive its parent.
func work(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		_, _ = io.Copy(io.Discard, os.Stdin) // an error also ends it
		cancel()
	}()
	pool, err := pgxpool.New(ctx, os.Getenv(databaseVariable))
	if err != nil {
		return err
	}
	defer pool.Close()
	conn, err := connect(os.Getenv(brokerVariable))
	if err != nil {
		return err
	}
	defer conn.Close()
	js, err := jetstream.New(conn)
	if err != nil {
		return err
	}
	handler := publish(js)
	if os.Getenv(stuckVariable) != "" {
		handler = stuck(handler)
	}
	worker := rebase.NewWorker(rebase.New(pool, nil), &rebase.WorkerOptions{
		VisibilityTimeout: 3 * time.Second, // the minimum, so that the example is short
		Logger:            slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelError})),
	})
	for _, task := range []rebase.Task[Event]{OrderPlaced, OrderPaid} {
		task.Handle(worker, func(ctx context.Context, job *rebase.Job, _ Event) error {
			return handler(ctx, job)
		}, &rebase.TaskOptions{
			Timeout: 10 * time.Second, // of an attempt, even while the broker does not answer
			Backoff: backoff,
		})
	}
	return worker.Run(ctx)
}

// stuck reports each publish to the parent and then waits, so that the parent can kill the
// process between the publish and the end of the job.
func stuck(next rebase.Handler) rebase.Handler {
	return func(ctx context.Context, job *rebase.Job) error {
		if err := next(ctx, job); err != nil {
			return err
		}
		fmt.Println("published", job.ID)
		<-ctx.Done()
		return context.Cause(ctx)
	}
}

// A publisher is the process as its parent sees it.
type publisher struct {
	cmd    *exec.Cmd
	stdin  io.Closer
	stdout *bufio.Reader
}

func startPublisher(ctx context.Context, s *shop, b *broker, variables ...string) (*publisher, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	cmd := exec.CommandContext(ctx, self)
	cmd.Env = append(os.Environ(), databaseVariable+"="+s.pool.Config().ConnString(), brokerVariable+"="+b.server.ClientURL())
	cmd.Env = append(cmd.Env, variables...)
	cmd.Stderr = os.Stderr
	stdin, err := cmd.StdinPipe()
	if err != nil {
		return nil, err
	}
	stdout, err := cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	return &publisher{cmd, stdin, bufio.NewReader(stdout)}, cmd.Start()
}

// publishAll runs a publisher until all jobs have ended.
func publishAll(ctx context.Context, s *shop, b *broker) error {
	p, err := startPublisher(ctx, s, b)
	if err != nil {
		return err
	}
	err = s.idle(ctx)
	return errors.Join(err, p.stdin.Close(), p.cmd.Wait())
}

// publishAndDie runs a publisher and kills it after its first publish, before the job has ended.
func publishAndDie(ctx context.Context, s *shop, b *broker) error {
	p, err := startPublisher(ctx, s, b, stuckVariable+"=1")
	if err != nil {
		return err
	}
	_, err = p.stdout.ReadString('\n')
	_ = p.cmd.Process.Kill() // an error means that it has already ended, and then err is set
	_ = p.cmd.Wait()         // returns "signal: killed"
	return err
}

// idle waits until the queue has no unfinished event.
func (s *shop) idle(ctx context.Context) error {
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	for {
		var idle bool
		err := s.pool.QueryRow(ctx, `
			select not exists (select from rebase.jobs where task in ($1, $2) and finished_at is null)`, OrderPlaced, OrderPaid).Scan(&idle)
		if err != nil || idle {
			return err
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}
