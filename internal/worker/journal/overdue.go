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

// noteIfOverdue records the error of a step that has waited for a handover, if its deadline has passed.
func (h *handover) noteIfOverdue(ctx context.Context, key details.Key, err error) {
	if deadline, ok := ctx.Deadline(); !ok || time.Now().Before(deadline) {
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.overdue == nil {
		h.overdue = map[details.Key]error{}
	}
	h.overdue[key] = err
}

// Excuses reports whether a handler's error contains that of an overdue step, and that of no other step. It reports
// false after another step's Permanent error, which an errgroup may have dropped. s may be nil.
func (s *Journal) Excuses(err error) (excused bool) {
	if s == nil {
		return false
	}
	h := &s.handover
	h.mu.Lock() // not held while the methods of the user's errors run
	overdue := maps.Clone(h.overdue)
	others := maps.Clone(h.failed)
	h.mu.Unlock()
	for key, late := range overdue {
		delete(others, key)
		excused = excused || errors.Is(err, late)
	}
	for _, failure := range others {
		excused = excused && !errors.Is(err, failure) && !s.config.Errors.IsPermanent(failure)
	}
	return excused
}
