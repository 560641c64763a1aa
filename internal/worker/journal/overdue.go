package journal

import (
	"context"
	"errors"
	"maps"
	"time"

	"github.com/rebasejobs/rebase/internal/store/details"
)

// If a step fails while another one waits for the handover, the job stays with its worker. The wait may have used up
// the deadline of the second step. The shutdown has then caused that step's error, which must not cost an attempt.

// An overdueStep has waited for a handover, and has failed after its deadline.
type overdueStep struct {
	err   error
	began bool // its function was called, and may have had an effect
}

func (h *handover) noteIfOverdue(ctx context.Context, key details.Key, step overdueStep) {
	if deadline, ok := ctx.Deadline(); !ok || time.Now().Before(deadline) {
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.overdue == nil {
		h.overdue = map[details.Key]overdueStep{}
	}
	h.overdue[key] = step
}

// Excuses reports whether a handler's error contains that of an overdue step, and that of no other step. As after an
// interruption, a Permanent error counts if the step has begun. Excuses calls methods of the error. s may be nil.
func (s *Journal) Excuses(err error) (excused bool) {
	if s == nil {
		return false
	}
	h := &s.handover
	h.mu.Lock()
	overdue := maps.Clone(h.overdue)
	others := maps.Clone(h.failed)
	h.mu.Unlock()
	for key, step := range overdue {
		delete(others, key)
		if !errors.Is(err, step.err) {
			continue
		}
		if step.began && s.config.Errors.IsPermanent(err) {
			return false
		}
		excused = true
	}
	for _, failure := range others {
		excused = excused && !errors.Is(err, failure)
	}
	return excused
}
