//go:build unix

// The fleet is the worker processes: a fixed number of slots, each with a link of its own
// to the server and a supervisor that starts a new process when one has ended, as a
// service manager would. Every process has a name of its own, so the record and the rows
// (locked_by) distinguish them.

package faults

import (
	"context"
	"errors"
	"fmt"
	"os"
	"sync"
	"syscall"
	"time"

	"github.com/rebasejobs/rebase/internal/test/child"
	"github.com/rebasejobs/rebase/internal/test/faultnet"
	"github.com/rebasejobs/rebase/internal/test/faults/torture/record"
)

// A Fleet supervises its slots until it is ended.
type Fleet struct {
	record *record.Record
	procs  child.Fleet
	slots  []*Slot

	stop        chan struct{}  // closed when processes are not replaced any more
	supervisors sync.WaitGroup // one for each slot

	mu      sync.Mutex // guards what follows, and each slot's proc and deploys
	ended   bool       // stop is closed
	deploys int        // each one raises the Version of the processes that start after it
}

// A Slot is the place of one process at a time.
type Slot struct {
	Name    string
	Config  WorkerConfig      // without the name
	Links   []*faultnet.Proxy // all of its ways to the server
	proc    *child.Process    // nil between two
	deploys int               // that preceded the start of proc
}

// WorkerConfig is the configuration that a worker process receives from the fleet.
type WorkerConfig struct {
	URL         string
	ListenURL   string // "": the URL
	Name        string // of the process; no two of a run have the same
	Dir         string // of the record
	Concurrency int
	Visibility  time.Duration
	Schedules   int
	NoLockFile  bool
	Version     int // of one workflow; the fleet adds the number of its deploys
}

// StartFleet starts a process in each slot.
func StartFleet(r *record.Record, dir string, slots []*Slot) *Fleet {
	f := &Fleet{record: r, procs: child.Fleet{Dir: dir}, slots: slots, stop: make(chan struct{})}
	for _, s := range slots {
		f.supervisors.Go(func() { f.supervise(s) })
	}
	return f
}

// supervise keeps a process in the slot.
func (f *Fleet) supervise(s *Slot) {
	for {
		p, err := f.start(s)
		if err != nil {
			f.record.Add(record.Note{Kind: record.Exit, On: s.Name, What: "can't be started: " + err.Error()})
		}
		if p == nil {
			return
		}
		<-p.Done
		select {
		case <-f.stop:
		case <-time.After(200 * time.Millisecond):
		}
	}
}

// start starts a process; nil if the fleet ends.
func (f *Fleet) start(s *Slot) (*child.Process, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.ended {
		return nil, nil
	}
	c := s.Config
	c.Name = f.procs.NewName()
	c.Version += f.deploys
	s.deploys = f.deploys
	f.record.Add(record.Note{Kind: record.Start, On: c.Name, What: s.Name})
	p, err := f.procs.Start(c.Name, c, func(how *os.ProcessState) {
		f.record.Add(record.Note{Kind: record.Exit, On: c.Name, What: how.String()})
		f.mu.Lock()
		defer f.mu.Unlock()
		s.proc = nil
	})
	if err != nil {
		return nil, err
	}
	s.proc = p
	return p, nil
}

// in returns the process in the slot, nil between two.
func (f *Fleet) in(s *Slot) *child.Process {
	f.mu.Lock()
	defer f.mu.Unlock()
	return s.proc
}

// beginDeploy raises the Version of the processes that start from now on.
func (f *Fleet) beginDeploy() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.deploys++
}

// outdated returns the processes that have started before the last deploy.
func (f *Fleet) outdated() (old []*child.Process) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, s := range f.slots {
		if s.proc != nil && s.deploys < f.deploys {
			old = append(old, s.proc)
		}
	}
	return old
}

// FinishDeploy terminates the processes with a lower Version, which would stop the newer jobs again and again.
func (f *Fleet) FinishDeploy(ctx context.Context) error {
	for _, p := range f.outdated() {
		if err := f.terminate(ctx, p); err != nil {
			return err
		}
		select {
		case <-p.Done:
		case <-ctx.Done():
			return fmt.Errorf("%s does not end: %w", p.Name, context.Cause(ctx))
		}
	}
	return nil
}

// terminate sends SIGTERM, and notes that.
func (f *Fleet) terminate(ctx context.Context, p *child.Process) error {
	err := p.Listens(ctx)
	f.record.Add(record.Note{Kind: record.Fault, What: "term", On: p.Name, From: time.Now().UnixMicro()})
	return errors.Join(err, p.Signal(syscall.SIGTERM))
}

// Complete reports whether each slot has a process.
func (f *Fleet) Complete() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, s := range f.slots {
		if s.proc == nil {
			return false
		}
	}
	return true
}

// End terminates all processes and waits for them.
func (f *Fleet) End(ctx context.Context) error {
	f.replaceNone()
	var errs []error
	for _, s := range f.slots {
		if p := f.in(s); p != nil {
			errs = append(errs, f.terminate(ctx, p))
		}
	}
	ended := make(chan struct{})
	go func() {
		f.supervisors.Wait()
		close(ended)
	}()
	select {
	case <-ended:
	case <-ctx.Done():
		errs = append(errs, fmt.Errorf("the workers do not end: %w", context.Cause(ctx)))
		f.procs.Close()
		<-ended
	}
	return errors.Join(errs...)
}

// replaceNone makes the end of a process the end of its slot.
func (f *Fleet) replaceNone() {
	f.mu.Lock()
	defer f.mu.Unlock()
	if !f.ended {
		f.ended = true
		close(f.stop)
	}
}

// Abort ends all that is left, when a run has failed or is over.
func (f *Fleet) Abort() {
	f.replaceNone()
	f.procs.Close()
	f.supervisors.Wait()
}
