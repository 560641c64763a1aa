package journal

import (
	"fmt"

	"github.com/rebasejobs/rebase/internal/payload"
	"github.com/rebasejobs/rebase/internal/store/details"
)

// Decode returns a stored value.
func Decode[T any](key details.Key, raw []byte) (v T, err error) {
	if err := payload.Decode(raw, &v); err != nil {
		return *new(T), fmt.Errorf("rebase: %s: decode the stored value: %w", CallOf(key), err)
	}
	return v, nil
}

// NoteResult records whether the caller, which sets the job's result, is inside a step. s may be nil.
func (s *Journal) NoteResult() {
	if s != nil {
		running, _ := s.handover.counts()
		s.resultInStep.Store(running > 0 && callers().has(runStep))
	}
}

// HasResultOfStep reports whether a step has set the result. A later run would skip that step. s may be nil.
func (s *Journal) HasResultOfStep() bool { return s != nil && s.resultInStep.Load() }
