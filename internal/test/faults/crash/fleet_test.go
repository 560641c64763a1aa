//go:build unix

// The fleet is all worker processes of a run, and what is done to them. Every signal
// that takes a process from its jobs is noted before it is sent, so that the checker can
// distinguish a lease that was lost for a reason from one that was taken from a live process.

package crash

import (
	"context"
	"syscall"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/rebasejobs/rebase/internal/test/child"
)

// A Fleet starts processes that share a configuration.
type Fleet struct {
	child.Fleet
	config WorkerConfig
	pool   *pgxpool.Pool
	record record
}

// A Proc is one worker process.
type Proc struct {
	*child.Process
	fleet *Fleet
}

// NewFleet prepares a fleet on a database whose tables are there. pool is for the
// fleet's own notes and questions.
func NewFleet(pool *pgxpool.Pool, dir string, config WorkerConfig) *Fleet {
	return &Fleet{config: config, Dir: dir, pool: pool, record: record{pool: pool}}
}

// Start starts one more process, with a name of its own.
func (f *Fleet) Start() (*Proc, error) { return f.StartAs(f.NewName()) }

// StartAs starts a process with a name that another may have had.
func (f *Fleet) StartAs(name string) (*Proc, error) {
	c := f.config
	c.Name = name
	p, err := f.Fleet.Start(name, c, nil)
	return &Proc{p, f}, err
}

// StartAll starts n processes and waits until each has renewed once.
func (f *Fleet) StartAll(ctx context.Context, n int) ([]*Proc, error) {
	var all []*Proc
	for range n {
		p, err := f.Start()
		if err != nil {
			return nil, err
		}
		all = append(all, p)
	}
	for _, p := range all {
		if err := p.AwaitUp(ctx); err != nil {
			return nil, err
		}
	}
	return all, nil
}

// AwaitUp waits for the worker's row.
func (p *Proc) AwaitUp(ctx context.Context) error {
	return p.fleet.Await(ctx, p.Name+" to be up", "select exists (select from rebase.workers where id like $1)", p.Name+"-%")
}

// Await repeats a query until it returns true. It ignores errors, because the server may be down.
func (f *Fleet) Await(ctx context.Context, what, sql string, args ...any) error {
	return child.Until(ctx, f.pool, what, sql, args...)
}

// Kill sends SIGKILL and waits for the end.
func (p *Proc) Kill() error {
	p.fleet.record.note(noteSignalSQL, p.Name, "KILL")
	return p.Process.Kill()
}

// Freeze suspends the process; Thaw resumes it.
func (p *Proc) Freeze() error {
	p.fleet.record.note(noteSignalSQL, p.Name, "STOP")
	return p.Signal(syscall.SIGSTOP)
}

// Thaw resumes a frozen process.
func (p *Proc) Thaw() error { return p.Signal(syscall.SIGCONT) }

// Terminate sends SIGTERM, waits for the end and returns the exit code.
func (p *Proc) Terminate(ctx context.Context) (code int, err error) {
	if err := p.Listens(ctx); err != nil {
		return 0, err
	}
	if err := p.Signal(syscall.SIGTERM); err != nil {
		return 0, err
	}
	return p.Await(ctx)
}

// Drain waits until nothing is unfinished and no claim is left, then ends all processes,
// each of which must go cleanly.
func (f *Fleet) Drain(ctx context.Context) error {
	err := f.Await(ctx, "an empty queue", `
select not exists (select from rebase.jobs where finished_at is null) and not exists (select from rebase.claims)`)
	if err != nil {
		return err
	}
	return f.End(ctx)
}
