// Package relay passes values from a worker to the user's code, without ever waiting for that code.
//
// A worker's loops have deadlines: while one of them waits, it renews no lease and records no result. So events and log
// lines go into a bounded buffer, and a goroutine delivers them in order. The goroutine ends when the buffer is empty.
// Values that do not fit are counted and dropped.
package relay

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/rebasejobs/rebase/internal/loop"
)

// A Buffer contains the values that wait for the user's code. Set its exported fields before the first call.
type Buffer[T any] struct {
	Size    int       // the maximum number of values that wait for the next batch
	Reserve int       // further places, which only AddUrgent uses
	Deliver func(T)   // may block or call runtime.Goexit; a panic ends the process
	Dropped func(int) // receives the number of values that did not fit; the same rules apply

	batch     []T // belongs to the goroutine
	delivered atomic.Int64

	mu      sync.Mutex // guards the following fields
	waiting []T
	dropped int
	idle    chan struct{} // closed when the goroutine ends; nil while there is none
}

// Add adds values to the buffer. It never blocks.
func (b *Buffer[T]) Add(values ...T) { b.add(b.Size, values...) }

// AddUrgent is Add for a value that may use the reserve. It keeps its place in the order.
func (b *Buffer[T]) AddUrgent(value T) { b.add(b.Size+b.Reserve, value) }

func (b *Buffer[T]) add(limit int, values ...T) {
	b.mu.Lock()
	defer b.mu.Unlock()
	room := max(limit-len(b.waiting), 0)
	fit := min(len(values), room)
	b.waiting = append(b.waiting, values[:fit]...)
	b.dropped += len(values) - fit
	if b.idle == nil && len(b.waiting) > 0 {
		b.idle = make(chan struct{})
		go b.run()
	}
}

// Flush waits until all values are delivered, for at most d.
func (b *Buffer[T]) Flush(d time.Duration) {
	b.mu.Lock()
	idle := b.idle
	b.mu.Unlock()
	if idle != nil {
		loop.Sleep(d, idle)
	}
}

// FlushWhileMoving waits until all values are delivered, none is delivered for the time of stall, or stop is closed.
func (b *Buffer[T]) FlushWhileMoving(stall time.Duration, stop <-chan struct{}) {
	b.mu.Lock()
	idle := b.idle
	b.mu.Unlock()
	ticker := time.NewTicker(stall)
	defer ticker.Stop()
	for seen := int64(-1); idle != nil && seen < b.delivered.Load(); {
		seen = b.delivered.Load()
		select {
		case <-ticker.C:
		case <-idle:
			return
		case <-stop:
			return
		}
	}
}

// run delivers values until the buffer is empty. If the user's code calls runtime.Goexit, as FailNow of a test does,
// another goroutine delivers the rest.
func (b *Buffer[T]) run() {
	ended := false
	defer func() {
		if !ended {
			go b.run()
		}
	}()
	for len(b.batch) > 0 || b.takeBatch() {
		next := b.batch[0]
		b.batch = b.batch[1:]
		b.Deliver(next)
		b.delivered.Add(1)
	}
	ended = true
}

// takeBatch takes the values that wait, and reports those that were dropped. If it returns false, the goroutine must end.
func (b *Buffer[T]) takeBatch() bool {
	b.mu.Lock()
	b.batch = b.waiting
	b.waiting = nil
	dropped := b.dropped
	b.dropped = 0
	more := len(b.batch) > 0
	if !more {
		close(b.idle)
		b.idle = nil
	}
	b.mu.Unlock()
	if dropped > 0 { // the buffer was full, so the batch is not empty
		b.Dropped(dropped)
	}
	return more
}
