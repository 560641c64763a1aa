package journal

import (
	"github.com/rebasejobs/rebase/internal/store/details"
	"github.com/rebasejobs/rebase/internal/worker/dispatch"
)

// Versions returns the Versions for the log line of a stop, or nil if the job needs none.
func (s *Journal) Versions() *dispatch.Versions {
	s.mu.Lock()
	defer s.mu.Unlock()
	v := s.versions
	if v.needed() == 0 {
		return nil
	}
	return &dispatch.Versions{OfJob: v.stored[details.OfJob], OfWorker: v.own, Needed: v.needed()}
}
