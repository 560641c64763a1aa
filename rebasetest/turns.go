package rebasetest

import (
	"runtime"
	"time"

	"github.com/rebasejobs/rebase/internal/worker/dispatch"
)

// The middleware of a batch's jobs may use the test's transaction, which serves one goroutine at a time. So each job has
// a goroutine, but they take turns: one runs until it joins the call or returns. The test's goroutine makes the call.
//
// A middleware can also wait for a lock that the middleware of another job holds. As in a worker, the call then begins
// without that job. Each later job gets a call of its own, because it could wait just as long.

// A handler is blocked if it needs more than blockedTicks ticks. A machine that stands still loses only one of them.
const (
	tick         = 20 * time.Millisecond
	blockedTicks = 100
)

// turns is the state of runInTurns. Its fields belong to the test's goroutine, apart from the channels.
type turns struct {
	stops      chan stop
	over       chan struct{} // closed when the test's goroutine has left
	joined     []stop        // the handlers that wait for their call
	unfinished int           // the handlers that have begun, and have not returned
}

// A stop is the end of a handler's turn.
type stop struct {
	call   func()        // nil if the handler has ended
	resume chan struct{} // lets the handler continue after that call
	exited bool          // it has ended with runtime.Goexit, as in t.Fatal
}

// runInTurns runs the handlers. A single one runs on the caller's goroutine.
func runInTurns(d *dispatch.Dispatcher, handlers []func()) {
	if len(handlers) == 1 {
		d.Meet = func(call func()) { call() }
		handlers[0]()
		return
	}
	t := &turns{stops: make(chan stop, len(handlers)), over: make(chan struct{})}
	defer close(t.over)
	d.Meet = t.meet
	blocks := false
	for _, handler := range handlers {
		t.unfinished++
		go t.run(handler)
		blocks = !t.awaitStop() || blocks
		if blocks {
			t.finish()
		}
	}
	t.finish()
}

func (t *turns) run(handler func()) {
	end := stop{exited: true}
	defer func() { t.stops <- end }()
	handler()
	end.exited = false
}

// meet is dispatch.Config.Meet.
func (t *turns) meet(call func()) {
	resume := make(chan struct{})
	t.stops <- stop{call: call, resume: resume}
	select {
	case <-resume:
	case <-t.over: // the test has failed
		runtime.Goexit()
	}
}

// finish makes the calls, and returns when all handlers that have begun have returned.
func (t *turns) finish() {
	for t.unfinished > 0 {
		if len(t.joined) > 0 {
			next := t.joined[0]
			t.joined = t.joined[1:]
			next.call()
			close(next.resume)
		}
		t.awaitStop()
	}
}

// awaitStop waits for the end of a turn. It reports false if the handler is blocked.
func (t *turns) awaitStop() bool {
	ticker := time.NewTicker(tick)
	defer ticker.Stop()
	for range blockedTicks {
		select {
		case <-ticker.C:
		case s := <-t.stops:
			t.record(s)
			return true
		}
	}
	return false
}

func (t *turns) record(s stop) {
	switch {
	case s.exited:
		runtime.Goexit()
	case s.call == nil:
		t.unfinished--
	default:
		t.joined = append(t.joined, s)
	}
}
