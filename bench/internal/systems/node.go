package systems

// The queues for Node.js. Each is a child process (node/peer.mjs, see child.go). The packages are installed at the first
// use, in the versions of node/package-lock.json.
//
// These queues are only in scenarios in which the pipe to the child does not affect the measured time. These are drains and
// bulk inserts, but not single enqueues and wakes.

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
)

var graphileSystem = &System{
	Name:  "graphile",
	Slots: 96,
	Node:  "graphile",
	About: "graphile-worker 0.18.1 on Node.js; localQueue 500, completeJobBatchDelay 0; addJobs",
	Open: openNode("graphile", remoteQueue{
		tables: []string{"graphile_worker._private_jobs"},
		unfinished: `
select exists(select from graphile_worker._private_jobs j
  where j.task_id = (select id from graphile_worker._private_tasks where identifier = '` + task + `'))`,
	}),
}

var pgbossSystem = &System{
	Name:  "pgboss",
	Slots: 1000,
	Node:  "pgboss",
	About: "pg-boss 12.45.0 on Node.js; one worker, batches of its concurrency, pollingInterval 0.5 s, burstWhenBatchFull; insert",
	Open: openNode("pgboss", remoteQueue{
		tables:     []string{"pgboss.job"},
		unfinished: "select exists(select from pgboss.job where name = '" + task + "' and state < 'completed')",
		retain: `
insert into pgboss.job (name, data, state, started_on, completed_on)
select $1, '{"sent": 0}', 'completed', now(), now() - i * interval '10 ms'
from generate_series(1, $2::bigint) i`,
	}),
}

// nodeQueues are the systems that run on Node.js.
var nodeQueues = []*System{graphileSystem, pgbossSystem}

func openNode(name string, what remoteQueue) func(context.Context, string, int) (Client, error) {
	return func(ctx context.Context, url string, _ int) (Client, error) {
		c, err := startNode(ctx, name, url)
		return &remoteClient{Child: c, what: what, url: url}, err
	}
}

func startNode(ctx context.Context, name, url string) (*Child, error) {
	dir, err := dirOf("node/peer.mjs")
	if err != nil {
		return nil, err
	}
	if err := install(ctx, dir); err != nil {
		return nil, err
	}
	cmd := exec.CommandContext(ctx, "node", "peer.mjs", name, url)
	cmd.Dir, cmd.Env = dir, append(os.Environ(), "NO_LOG_SUCCESS=1")
	return startChild(cmd)
}

var installing sync.Mutex

func install(ctx context.Context, dir string) error {
	installing.Lock()
	defer installing.Unlock()
	if _, err := exec.LookPath("node"); err != nil {
		return fmt.Errorf("%w: %w", ErrUnsupported, err)
	}
	// npm writes this file at the end of an installation.
	if _, err := os.Stat(filepath.Join(dir, "node_modules", ".package-lock.json")); err == nil {
		return nil
	}
	cmd := exec.CommandContext(ctx, "npm", "ci", "--no-audit", "--no-fund")
	cmd.Dir = dir
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%w: installing its packages failed: npm ci: %w\n%s", ErrUnsupported, err, out)
	}
	return nil
}
