package main

// Each job's handler joins a batch in memory, and waits until the batch has run. The handler of the first job runs it.
// So each job keeps its own lease, attempts, timeout and events, and a crash loses nothing: the jobs are still running
// in the database.

import (
	"context"
	"errors"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rebasejobs/rebase"
)

// A Member is a job of a batch.
type Member[T any] struct {
	Job     *rebase.Job
	Payload T
	// Err is the outcome of this job alone, if the batch's function sets it. Otherwise the function's error applies.
	Err error

	ctx context.Context // of the job's handler
}

// Batched returns a handler that collects at most size jobs of one lane, for at most wait, and passes them to f. Each
// job keeps its slot until f has returned, so the task needs at least size slots. The context of f ends when those of
// all members have ended.
func Batched[T any](size int, wait time.Duration, f func(context.Context, []*Member[T]) error) func(context.Context, *rebase.Job, T) error {
	c := &collector[T]{size: size, open: map[string]*batch[T]{}}
	return func(ctx context.Context, job *rebase.Job, payload T) error {
		m := &Member[T]{Job: job, Payload: payload, ctx: ctx}
		b, first := c.join(m)
		if first {
			select {
			case <-b.full:
			case <-time.After(wait):
			case <-ctx.Done():
			}
			c.close(job.Lane, b)
			b.run(f)
		}
		<-b.done // even if ctx has ended, because f may still use the job
		if m.Err != nil {
			return m.Err
		}
		return b.err
	}
}

// A collector has the batches that still accept members.
type collector[T any] struct {
	size int
	mu   sync.Mutex // guards open, and the members of its batches
	open map[string]*batch[T]
}

type batch[T any] struct {
	members []*Member[T]
	full    chan struct{}
	done    chan struct{} // closed when err is final
	err     error
}

// join adds the member to the open batch of its lane, or opens one.
func (c *collector[T]) join(m *Member[T]) (b *batch[T], first bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	b = c.open[m.Job.Lane]
	if b == nil {
		b = &batch[T]{full: make(chan struct{}), done: make(chan struct{})}
		c.open[m.Job.Lane] = b
	}
	b.members = append(b.members, m)
	if len(b.members) >= c.size {
		delete(c.open, m.Job.Lane)
		close(b.full)
	}
	return b, len(b.members) == 1
}

// close makes later jobs of the lane open another batch.
func (c *collector[T]) close(lane string, b *batch[T]) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.open[lane] == b {
		delete(c.open, lane)
	}
}

// run calls f. If f panics or calls runtime.Goexit, all members fail.
func (b *batch[T]) run(f func(context.Context, []*Member[T]) error) {
	defer close(b.done)
	defer func() {
		if v := recover(); v != nil {
			b.err = &rebase.PanicError{Value: v, Stack: string(debug.Stack())}
		}
	}()
	// The cancellation of one job must not stop the others. A shutdown or a timeout reaches all of them.
	ctx, cancel := context.WithCancel(context.WithoutCancel(b.members[0].ctx))
	defer cancel()
	var ended atomic.Int64
	size := int64(len(b.members))
	for _, m := range b.members {
		stop := context.AfterFunc(m.ctx, func() {
			if ended.Add(1) == size {
				cancel()
			}
		})
		defer stop()
	}
	b.err = errors.New("the function of the batch did not return")
	b.err = f(ctx, b.members)
}
