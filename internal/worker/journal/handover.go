package journal

import (
	"cmp"
	"context"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/rebasejobs/rebase/internal/store/details"
)

// A stopping worker hands its workflows over to another worker between two steps. A loop is always inside a step, so
// the end of the grace period would cut one, and that step would run again.
//
// Once the dispatcher has ended the time for steps, a call that would begin an outermost step waits until the running
// steps are stored. Then it ends the handler's context, as the shutdown would do later. It must not return earlier,
// because the handler may react by cancelling the other steps. A step inside another step still begins, because the
// outer one cannot end without it.
//
// A run in which a step has failed is not handed over, unless that step has succeeded since. Nothing stores the failure,
// so the next worker would repeat the step, even after a Permanent error. If the failure occurs while a call waits, that
// call begins its step after all. The wait must not use up that step's deadline. So a step whose deadline precedes
// the interruption begins instead of waiting: the deadline ends it before the shutdown can.

// A handover counts the steps of a run from their admission until their outcome is stored.
type handover struct {
	mu      sync.Mutex // guards the next four fields
	running int
	none    chan struct{}        // closed when running returns to 0
	first   stack                // of the running step that began while no other step was running; nil if there is none
	failed  map[details.Key]bool // the steps whose last call has failed

	refused atomic.Int64 // the steps that are left to another worker, including those whose call still waits
}

// Enter calls step, which runs a step that Begin has admitted, and stores its value or its failure. If the step belongs
// to another worker, Enter hands the job over instead.
func (s *Journal) Enter(ctx context.Context, key details.Key, step func() error) error {
	h := &s.handover
	h.mu.Lock()
	if s.handsOverLocked(ctx) {
		none := h.none
		h.mu.Unlock()
		if cause := s.handOver(ctx, none); cause != nil {
			s.forget(key, true)
			return fmt.Errorf("rebase: %s: %w", CallOf(key), cause)
		}
		h.mu.Lock()
	}
	leave := h.enterLocked()
	h.mu.Unlock()
	defer leave()
	return step()
}

// handsOverLocked reports whether the caller's step belongs to another worker.
func (s *Journal) handsOverLocked(ctx context.Context) bool {
	h := &s.handover
	if len(h.failed) > 0 || !s.attempt.HandsOver() {
		return false
	}
	_, inside := s.Inside(ctx)
	cannotWait := h.running > 0 && s.attempt.EndsFirst(ctx)
	return !inside && !cannotWait && !h.mayBeInStepLocked()
}

// mayBeInStepLocked reports whether a caller with the handler's context may belong to a running step. Nothing links a
// step to the goroutines that it starts, so all goroutines count while the handler's own one is in the first step.
// Searching stacks is slow, so only a stopping worker does it.
func (h *handover) mayBeInStepLocked() bool {
	return h.first.has(RunHandler) || callers().has(runStep)
}

func (h *handover) enterLocked() (leave func()) {
	first := h.running == 0
	h.running++
	if first {
		h.none = make(chan struct{})
		h.first = callers()
	}
	return func() {
		h.mu.Lock()
		defer h.mu.Unlock()
		h.running--
		if first {
			h.first = nil
		}
		if h.running == 0 {
			close(h.none)
			h.none = nil
		}
	}
}

// NoteStep records whether a step has failed in a way that must not be repeated. Call it before Enter returns.
func (s *Journal) NoteStep(ctx context.Context, key details.Key, err error) {
	if _, inside := s.Inside(ctx); inside {
		return // the outcome of the outer step decides whether this one is repeated
	}
	interrupted := err != nil && s.attempt.Handler.Err() != nil && !s.config.Errors.IsPermanent(err)
	h := &s.handover
	h.mu.Lock()
	defer h.mu.Unlock()
	if err == nil || interrupted {
		delete(h.failed, key)
		return
	}
	if h.failed == nil {
		h.failed = map[details.Key]bool{}
	}
	h.failed[key] = true
}

func (h *handover) hasRunningStep() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.running > 0
}

func (h *handover) hasFailedStep() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return len(h.failed) > 0
}

// handOver waits until none is closed, unless it is nil. It returns the error for the refused step, or nil if that step
// must begin because another one has failed.
func (s *Journal) handOver(ctx context.Context, none <-chan struct{}) error {
	s.handover.refused.Add(1)
	if none != nil {
		select {
		case <-none:
		case <-s.attempt.Handler.Done():
		}
	}
	if s.handover.hasFailedStep() {
		s.handover.refused.Add(-1)
		return context.Cause(ctx)
	}
	s.attempt.Interrupt()
	return cmp.Or(context.Cause(s.attempt.Handler), s.config.Errors.Shutdown)
}

// noteRefusal records that a call does not begin because its context has ended. If the shutdown has ended the context
// between two steps, that is also a handover.
func (s *Journal) noteRefusal(ctx context.Context, key details.Key) {
	_, inside := s.Inside(ctx)
	outermostStep := !key.Wait && !inside
	byShutdown := context.Cause(ctx) == s.config.Errors.Shutdown && s.attempt.HandsOver()
	if outermostStep && byShutdown && !s.handover.hasFailedStep() {
		s.handover.refused.Add(1)
	}
}

// HandedOver reports whether the run has left a step to another worker. s may be nil.
func (s *Journal) HandedOver() bool {
	return s != nil && s.handover.refused.Load() > 0 && !s.handover.hasFailedStep()
}
