package journal

import (
	"sync"

	"github.com/rebasejobs/rebase/internal/store/details"
)

// A job has one wait at a time. If the end of that wait depends on a call that could not begin, the job hangs, and the
// worker drops the handler's error because the job waits. So the journal remembers such a call for the worker to report.
// It fails no job, because many handlers work although they make such calls.

// A Blocked is a step or a wait that has not begun because of another wait.
type Blocked struct {
	Call string // "" if there is none
	// Parallel reports that the call or the wait was not on the handler's goroutine. Otherwise the handler has continued
	// after the wait's error, which can be correct: errors.Join of two waits waits for both.
	Parallel bool
}

// blocks are what a run knows about the calls that its wait has blocked.
type blocks struct {
	mu           sync.Mutex
	handlerWaits bool    // the wait without an outcome is on the handler's goroutine
	first        Blocked // the first parallel call, or else the first call
}

// waitBegins records that the job waits because of the calling goroutine.
func (b *blocks) waitBegins() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.handlerWaits = onHandlersGoroutine()
}

// add records a call of the calling goroutine. If another wait is still in progress, it may not have called waitBegins yet.
func (b *blocks) add(key details.Key) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.first.Parallel {
		return
	}
	parallel := !b.handlerWaits || !onHandlersGoroutine()
	if parallel || b.first.Call == "" {
		b.first = Blocked{Call: CallOf(key), Parallel: parallel}
	}
}

// Blocked returns the call that the worker must report if the job waits.
func (s *Journal) Blocked() Blocked {
	if s == nil {
		return Blocked{}
	}
	s.blocks.mu.Lock()
	defer s.blocks.mu.Unlock()
	return s.blocks.first
}
