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

// InPlainStep reports whether the innermost step of the calling goroutine has no transaction. s may be nil.
func (s *Journal) InPlainStep() bool {
	if s == nil {
		return false
	}
	if running, _ := s.handover.counts(); running == 0 {
		return false
	}
	frames := callers()
	step := frames.index(runStep)
	return step >= 0 && !frames[:step].has(runInTx)
}
