// Dbos is the child process of the benchmark that runs workflows of DBOS:
//
//	dbos queue|direct CONNECTIONS URL
//
// With queue, the workflows are enqueued before the measurement, as the jobs of the other systems are. With direct, there is
// no queue, and each slot starts one workflow after the other. ../internal/systems/child.go describes the protocol.
package main

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/dbos-inc/dbos-transact-golang/dbos"
	"github.com/jackc/pgx/v5/pgxpool"
)

const (
	name = "bench" // of the application, its version, the queue and the workflow

	parentName, childName = "parent", "child" // of the workflows that measure the call of a child

	pollEvery   = 10 * time.Millisecond // the default of one second would leave the slots idle
	reportEvery = 2 * time.Millisecond  // the child collects handled workflows for this time before it reports them
)

func main() {
	if err := serve(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "dbos:", err)
		os.Exit(1)
	}
}

// A command is a line from the parent.
type command struct {
	ID    int    `json:"id"`
	Cmd   string `json:"cmd"`
	N     int    `json:"n"`
	Steps int    `json:"steps"`
	Child bool   `json:"child"`
	Slots int    `json:"slots"`
}

type peer struct {
	url    string
	conns  int
	direct bool

	app     dbos.Context // nil after stop, because a context of DBOS cannot be launched again
	steps   int
	child   bool         // the direct workflows are parents
	left    atomic.Int64 // direct workflows that have not started
	slots   sync.WaitGroup
	handled atomic.Int64

	out sync.Mutex // guards standard output
}

// serve executes commands until the input ends.
func serve(args []string) (err error) {
	if len(args) != 3 {
		return errors.New("usage: dbos queue|direct CONNECTIONS URL")
	}
	p := &peer{direct: args[0] == "direct", url: args[2]}
	if p.conns, err = strconv.Atoi(args[1]); err != nil {
		return err
	}
	lines := bufio.NewScanner(os.Stdin)
	for lines.Scan() {
		var c command
		if err := json.Unmarshal(lines.Bytes(), &c); err != nil {
			return fmt.Errorf("command %q: %w", lines.Text(), err)
		}
		reply := map[string]any{"id": c.ID}
		if err := p.obey(c); err != nil {
			reply["error"] = err.Error()
		}
		p.say(reply)
	}
	return lines.Err()
}

func (p *peer) obey(c command) error {
	switch c.Cmd {
	case "migrate":
		return p.open()
	case "insert":
		return p.insert(c.N, c.Steps, c.Child)
	case "work":
		return p.work(c.Slots)
	case "stop", "close":
		return p.stop()
	}
	return fmt.Errorf("unknown command %q", c.Cmd)
}

// open creates the context, which migrates the database. It opens all connections, because that time must not be measured.
func (p *peer) open() error {
	if p.app != nil {
		return nil
	}
	ctx := context.Background()
	cfg, err := pgxpool.ParseConfig(p.url)
	if err != nil {
		return err
	}
	cfg.MaxConns = int32(p.conns)
	// The tables are analysed while they are empty. Without these settings, each step would then read all stored steps.
	cfg.ConnConfig.RuntimeParams["enable_seqscan"], cfg.ConnConfig.RuntimeParams["jit"] = "off", "off"
	pool, err := pgxpool.NewWithConfig(ctx, cfg) // Shutdown closes it
	if err != nil {
		return err
	}
	quiet := slog.New(slog.DiscardHandler)
	if p.app, err = dbos.NewContext(ctx, dbos.Config{AppName: name, ApplicationVersion: name, SystemDBPool: pool, Logger: quiet}); err != nil {
		return err
	}
	dbos.RegisterWorkflow(p.app, p.workflow, dbos.WithWorkflowName(name))
	dbos.RegisterWorkflow(p.app, p.parent, dbos.WithWorkflowName(parentName))
	dbos.RegisterWorkflow(p.app, double, dbos.WithWorkflowName(childName))
	for range p.conns {
		conn, err := pool.Acquire(ctx)
		if err != nil {
			return err
		}
		defer conn.Release()
	}
	return nil
}

func (p *peer) workflow(ctx dbos.Context, steps int) (any, error) {
	for i := range steps {
		if _, err := dbos.RunAsStep(ctx, func(context.Context) (int, error) { return i, nil }, dbos.WithStepName(strconv.Itoa(i))); err != nil {
			fail(err)
		}
	}
	p.count()
	return nil, nil
}

// parent calls one child and checks its result. As is usual in DBOS, the child has no queue, and runs in this process.
func (p *peer) parent(ctx dbos.Context, _ int) (any, error) {
	const input = 21
	child, err := dbos.RunWorkflow(ctx, double, input)
	if err != nil {
		fail(err)
	}
	result, err := child.GetResult()
	if err != nil {
		fail(err)
	}
	if result != 2*input {
		fail(fmt.Errorf("the child has returned %d", result))
	}
	p.count()
	return nil, nil
}

func double(_ dbos.Context, n int) (int, error) { return 2 * n, nil }

// count records a handled workflow. The first one after a report starts the timer for the next report.
func (p *peer) count() {
	if p.handled.Add(1) == 1 {
		time.AfterFunc(reportEvery, p.flush)
	}
}

func (p *peer) insert(n, steps int, child bool) error {
	if err := p.open(); err != nil {
		return err
	}
	if p.direct {
		p.steps = steps
		p.child = child
		p.left.Store(max(p.left.Load(), 0) + int64(n)) // each slot has counted one too many
		return nil
	}
	workflow := name
	if child {
		workflow = parentName
	}
	errs := make([]error, p.conns) // DBOS has no bulk insert, so all connections enqueue
	var all sync.WaitGroup
	for conn := range errs {
		all.Go(func() {
			for i := conn; i < n && errs[conn] == nil; i += p.conns {
				_, errs[conn] = dbos.Enqueue[any](p.app, name, workflow, steps)
			}
		})
	}
	all.Wait()
	return errors.Join(errs...)
}

func (p *peer) work(slots int) error {
	if !p.direct {
		_, err := dbos.RegisterQueue(p.app, name, dbos.WithWorkerConcurrency(slots), dbos.WithQueueBasePollingInterval(pollEvery),
			dbos.WithQueueOnConflict(dbos.QueueConflictAlwaysUpdate))
		if err != nil {
			return err
		}
		return dbos.Launch(p.app)
	}
	if err := dbos.Launch(p.app); err != nil {
		return err
	}
	for range slots {
		p.slots.Go(p.runDirectly)
	}
	return nil
}

func (p *peer) runDirectly() {
	workflow := p.workflow
	if p.child {
		workflow = p.parent
	}
	for p.left.Add(-1) >= 0 {
		handle, err := dbos.RunWorkflow(p.app, workflow, p.steps)
		if err == nil {
			_, err = handle.GetResult()
		}
		if err != nil {
			fail(err)
		}
	}
}

// fail ends the process, because the workflow will never be reported as handled.
func fail(err error) {
	fmt.Fprintln(os.Stderr, "dbos:", err)
	os.Exit(1)
}

func (p *peer) stop() error {
	if p.app == nil {
		return nil
	}
	p.left.Store(0)
	p.slots.Wait()
	err := dbos.Shutdown(p.app, 30*time.Second)
	p.app = nil
	p.flush()
	return err
}

func (p *peer) flush() {
	if n := p.handled.Swap(0); n > 0 {
		p.say(map[string]any{"handled": n})
	}
}

// say writes a line. It ignores errors: if the parent has ended, the input also ends soon.
func (p *peer) say(line map[string]any) {
	p.out.Lock()
	defer p.out.Unlock()
	_ = json.NewEncoder(os.Stdout).Encode(line)
}
