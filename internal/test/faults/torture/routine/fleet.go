//go:build unix

// The fleet has three slots. Each slot has one current process and a proxy to the server. A deploy starts the successor
// while the old process is still stopping. Each slot also has a task that only its processes serve, so the harness can
// give loops to the victim of an event.

package routine

import (
	"context"
	"fmt"
	"os"
	"sync"
	"syscall"
	"time"

	"github.com/rebasejobs/rebase/internal/test/child"
	"github.com/rebasejobs/rebase/internal/test/faultnet"
	"github.com/rebasejobs/rebase/internal/test/faults/torture/record"
	"github.com/rebasejobs/rebase/internal/test/pgserver"
)

// slotNames are also the names of the slots' own tasks.
var slotNames = []string{"slot1", "slot2", "slot3"}

const sharedTask = "shared"

type slot struct {
	name string
	link *faultnet.Proxy
	url  string
	proc *child.Process
}

type fleet struct {
	record   *record.Record
	procs    child.Fleet
	slots    []*slot
	stopping sync.WaitGroup // one for each process that has got SIGTERM
}

func (f *fleet) open(server *pgserver.Server) error {
	for _, name := range slotNames {
		link, err := faultnet.Listen(fmt.Sprintf("127.0.0.1:%d", server.Port()))
		if err != nil {
			return err
		}
		s := &slot{name: name, link: link, url: link.URL(server.URL("postgres"))}
		f.slots = append(f.slots, s)
		if err := f.start(s); err != nil {
			return err
		}
	}
	return nil
}

// start gives the slot a new current process.
func (f *fleet) start(s *slot) (err error) {
	c := WorkerConfig{URL: s.url, Name: f.procs.NewName(), Slot: s.name, Dir: f.procs.Dir}
	s.proc, err = f.procs.Start(c.Name, Child{&c}, func(how *os.ProcessState) {
		f.record.Add(record.Note{Kind: record.Exit, On: c.Name, N: int64(how.ExitCode()), What: how.String()})
	})
	return err
}

// terminate sends SIGTERM. It kills the process if it does not end, as a service manager would.
func (f *fleet) terminate(ctx context.Context, p *child.Process) error {
	if err := p.Listens(ctx); err != nil {
		return err
	}
	f.stopping.Go(func() {
		select {
		case <-p.Done:
		case <-time.After(2 * shutdownTimeout):
			_ = p.Kill() // the record gets its exit in any case
		}
	})
	return p.Signal(syscall.SIGTERM)
}

// end terminates the current processes, and waits for all processes.
func (f *fleet) end(ctx context.Context) error {
	for _, s := range f.slots {
		if err := f.terminate(ctx, s.proc); err != nil {
			return err
		}
	}
	f.stopping.Wait()
	return context.Cause(ctx)
}

func (f *fleet) close() {
	f.procs.Close()
	f.stopping.Wait()
	for _, s := range f.slots {
		s.link.Close()
	}
}
