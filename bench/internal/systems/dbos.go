package systems

// DBOS for Go, in a child process (dbos/main.go). It is built at the first use. It connects only to the benchmark's
// server: it has no key for Conductor, and the child does not get the environment variables that would configure one.

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
)

var (
	// DBOS runs workflows from a queue.
	DBOS = &System{
		Name:  "dbos",
		Slots: 32,
		About: "DBOS for Go 1.9.0; a queue that is polled every 10 ms; enable_seqscan off",
		Open:  openDBOS("queue"),
	}
	// DBOSDirect runs workflows without a queue, so their creation is part of the measured time.
	DBOSDirect = &System{
		Name:  "dbosdirect",
		Slots: 16,
		About: "DBOS for Go 1.9.0 without a queue: each slot calls RunWorkflow and GetResult; enable_seqscan off",
		Open:  openDBOS("direct"),
	}
)

var dbosQueue = remoteQueue{
	tables:     []string{"dbos.workflow_status", "dbos.workflow_input", "dbos.workflow_output", "dbos.operation_outputs"},
	unfinished: "select exists(select from dbos.workflow_status where status in ('ENQUEUED', 'PENDING'))",
}

func openDBOS(mode string) func(context.Context, string, int) (Client, error) {
	return func(ctx context.Context, url string, conns int) (Client, error) {
		dir, err := os.MkdirTemp("", "bench-dbos")
		if err != nil {
			return nil, err
		}
		defer os.RemoveAll(dir) // a running program does not need its file
		program := filepath.Join(dir, "dbos")
		if err := buildDBOS(ctx, program); err != nil {
			return nil, err
		}
		cmd := exec.CommandContext(ctx, program, mode, strconv.Itoa(conns+2), url) // DBOS also listens and polls
		cmd.Env = slices.DeleteFunc(os.Environ(), func(v string) bool { return strings.HasPrefix(v, "DBOS") })
		c, err := startChild(cmd)
		if err != nil {
			return nil, err
		}
		return dbosClient{remoteClient: &remoteClient{Child: c, what: dbosQueue, url: url}}, nil
	}
}

func buildDBOS(ctx context.Context, program string) (err error) {
	cmd := exec.CommandContext(ctx, "go", "build", "-buildvcs=false", "-o", program, ".")
	if cmd.Dir, err = dirOf("dbos/main.go"); err != nil {
		return err
	}
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("building the child: %w\n%s", err, out)
	}
	return nil
}

type dbosClient struct {
	*remoteClient
	steps int
	child bool // each workflow calls a child, and has no steps
}

func (c dbosClient) WithSteps(n int) Client {
	return dbosClient{remoteClient: c.remoteClient, steps: n}
}

func (c dbosClient) StoredSteps() string { return "select count(*) from dbos.operation_outputs" }

func (c dbosClient) WithChild() Client { return dbosClient{remoteClient: c.remoteClient, child: true} }

func (c dbosClient) Succeeded() string {
	return "select count(*) from dbos.workflow_status where status = 'SUCCESS'"
}

func (c dbosClient) Insert(ctx context.Context, b Batch) error {
	_, err := c.do(ctx, map[string]any{"cmd": "insert", "n": b.N, "steps": c.steps, "child": c.child})
	return err
}
