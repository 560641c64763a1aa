//go:build unix

// The fleet is all worker processes of a part. If a process ends early, the function that
// waits at that time returns an error, because a rate of fewer workers than stated would be wrong.

package fleet

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"time"

	"github.com/rebasejobs/rebase/internal/test/child"
)

// A fleet belongs to one goroutine.
type fleet struct {
	bench *bench
	procs []*process
	began chan time.Time // of probes, from all processes
}

// A process is this program again, as a worker.
type process struct {
	cmd     *exec.Cmd
	in      io.WriteCloser
	reports chan *report
	done    chan struct{} // closed when it has ended
	err     error         // how; to be read after done
}

// fleet starts n workers and waits until all of them are asleep. Their tasks must be
// paused, so that all workers begin at the same time.
func (b *bench) fleet(ctx context.Context, n int, c workerConfig) (_ *fleet, err error) {
	f := &fleet{bench: b, began: make(chan time.Time, 16)}
	defer func() {
		if err != nil {
			f.close()
		}
	}()
	c.URL = b.url
	for range n {
		if err := f.start(c); err != nil {
			return nil, err
		}
	}
	return f, f.await(ctx, "all workers to be asleep", asleepSQL, n)
}

// asleepSQL: as many workers as $1 hold a sleep lock.
const asleepSQL = `
select count(distinct l.pid) = $1
from pg_locks l
join pg_database d on d.oid = l.database
where d.datname = current_database()
and l.locktype = 'advisory' and l.classid = 7236 and l.mode = 'ShareLock' and l.granted`

func (f *fleet) start(c workerConfig) error {
	cmd, err := child.Command(c)
	if err != nil {
		return err
	}
	p := &process{cmd: cmd, reports: make(chan *report, 2), done: make(chan struct{})}
	p.cmd.Stderr = os.Stderr
	if p.in, err = p.cmd.StdinPipe(); err != nil {
		return err
	}
	out, err := p.cmd.StdoutPipe()
	if err != nil {
		return err
	}
	if err := p.cmd.Start(); err != nil {
		return err
	}
	f.procs = append(f.procs, p)
	go func() {
		defer close(p.done)
		err := f.read(p, out)
		p.err = errors.Join(p.cmd.Wait(), err)
	}()
	return nil
}

// read reads the output of a process. It never waits for a receiver, because the process would then block. A
// message that does not fit is an error.
func (f *fleet) read(p *process, out io.Reader) error {
	for lines := json.NewDecoder(out); ; {
		var m message
		if err := lines.Decode(&m); errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return fmt.Errorf("a worker's output: %w", err)
		}
		if m.Report != nil {
			select {
			case p.reports <- m.Report:
			default:
				return errors.New("a worker's output: an unrequested report")
			}
			continue
		}
		select {
		case f.began <- m.Began:
		default:
			return errors.New("a worker's output: an unexpected probe began")
		}
	}
}

// alive is an error if a process has ended.
func (f *fleet) alive() error {
	for _, p := range f.procs {
		select {
		case <-p.done:
			return errors.Join(errors.New("a worker has ended too early"), p.err)
		default:
		}
	}
	return nil
}

// await repeats a query until it returns true.
func (f *fleet) await(ctx context.Context, what, sql string, args ...any) error {
	for {
		if err := f.alive(); err != nil {
			return err
		}
		var yes bool
		err := f.bench.pool.QueryRow(ctx, sql, args...).Scan(&yes)
		if yes {
			return nil
		}
		if child.Pause(ctx, 20*time.Millisecond) != nil {
			return fmt.Errorf("waiting for %s: %w (last error: %v)", what, context.Cause(ctx), err)
		}
	}
}

// reports requests a report from every process.
func (f *fleet) reports(ctx context.Context) ([]report, error) { return f.send(ctx, "report") }

// send writes a line to every process, and returns the reports with which they answer.
func (f *fleet) send(ctx context.Context, line string) ([]report, error) {
	for _, p := range f.procs {
		if _, err := fmt.Fprintln(p.in, line); err != nil {
			return nil, errors.Join(err, f.alive())
		}
	}
	return f.collect(ctx)
}

// collect takes a report of each process.
func (f *fleet) collect(ctx context.Context) (all []report, err error) {
	for _, p := range f.procs {
		select {
		case r := <-p.reports:
			all = append(all, *r)
			continue
		default:
		}
		select {
		case r := <-p.reports:
			all = append(all, *r)
		case <-p.done:
			select {
			case r := <-p.reports: // its last words
				all = append(all, *r)
			default:
				return nil, errors.Join(errors.New("a worker has ended without a report"), p.err)
			}
		case <-ctx.Done():
			return nil, fmt.Errorf("waiting for a worker's report: %w", context.Cause(ctx))
		}
	}
	return all, nil
}

// end lets all processes shut down, each of which must go cleanly, and returns their last reports.
func (f *fleet) end(ctx context.Context) ([]report, error) {
	for _, p := range f.procs {
		if err := p.in.Close(); err != nil {
			return nil, err
		}
	}
	for _, p := range f.procs {
		select {
		case <-p.done:
		case <-ctx.Done():
			return nil, fmt.Errorf("a worker does not end: %w", context.Cause(ctx))
		}
		if p.err != nil {
			return nil, p.err
		}
	}
	return f.collect(ctx)
}

// close ends the remaining processes, in any state.
func (f *fleet) close() {
	for _, p := range f.procs {
		p.kill()
	}
}

func (p *process) kill() {
	_ = p.cmd.Process.Kill() // it may have ended
	<-p.done
}

// total adds reports up.
func total(all []report) (sum report) {
	for _, r := range all {
		sum.Runs += r.Runs
		sum.Looks += r.Looks
		sum.Rounds += r.Rounds
	}
	return sum
}
