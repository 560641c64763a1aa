package journal

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/rebasejobs/rebase/internal/store/details"
)

// A function whose context was cancelled may have stopped early without an error, so its value is discarded. The function
// may also have ignored the context, and then the next run repeats its effect. If the handler has cancelled the context,
// each run can do so again, for example because a sibling polls with Snooze. So such a run uses an attempt.

// A discard is a step whose value is not stored, because the handler has cancelled its context.
type discard struct {
	step, outer string // outer is "" unless the step is inside another
	err         error
}

// discard returns the error that replaces the value of a step whose context was cancelled.
func (s *Journal) discard(ctx context.Context, key details.Key) error {
	cause := cmp.Or(context.Cause(s.attempt.Handler), context.Cause(ctx))
	if s.attempt.Handler.Err() != nil || cause == s.config.Errors.LeaseLost { // the worker has its own rules for these causes
		return fmt.Errorf("rebase: %s: %w", CallOf(key), cause)
	}
	// The cause of ctx is a sibling's error, which must not be taken for that of this step.
	err := fmt.Errorf("rebase: %s: %w while it ran, so its value is not stored; "+
		"do not use errgroup.WithContext, or pass context.WithoutCancel(ctx) to the step", CallOf(key), context.Canceled)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.discards = slices.DeleteFunc(s.discards, func(d discard) bool { return d.step == key.Name })
	s.discards = append(s.discards, discard{key.Name, s.around(ctx, key), err})
	return err
}

// settleLocked forgets the discards that no later run repeats, because the step with the name is stored.
func (s *Journal) settleLocked(step string) {
	s.discards = slices.DeleteFunc(s.discards, func(d discard) bool { return d.step == step || d.outer == step })
}

// Discarded returns the error of a step whose value is not stored because the handler has cancelled its context, or nil.
// s may be nil.
func (s *Journal) Discarded() error {
	if s == nil {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.discards) == 0 {
		return nil
	}
	return s.discards[0].err
}
