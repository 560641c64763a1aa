package journal

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/rebasejobs/rebase/internal/loop"
	"github.com/rebasejobs/rebase/internal/payload"
	"github.com/rebasejobs/rebase/internal/store/details"
)

// A handler that continues to a barrier after a step's error may have taken a fallback, such as an invoice for a declined
// card. The step must not succeed in a later run. So the job keeps the failure, and a run that has not reached the latest
// barrier gets an error without a call. After that barrier the step is called, as in a loop that retries it after a Sleep.
//
// The replayed error has no type. A handler that returns it has either not recognised it, or has only postponed it. The
// job then gives the failure up, and runs again without using an attempt. A failure is kept only once, so each step
// causes at most one such run.

// failedAmong returns those of the steps whose errors the handler has got, unless the worker has caused these errors.
func (s *Journal) failedAmong(steps []string) (failed []string) {
	if s.attempt.Handler.Err() != nil {
		return nil
	}
	for _, step := range steps {
		hasError := s.latest(func(f fault) bool { return f.step == step }).err != nil
		omitted := s.omissions.find(func(o omission) bool { return o.key == details.Key{Name: step} }) != nil
		if hasError && !omitted {
			failed = append(failed, step)
		}
	}
	return failed
}

// Replay returns the error that replaces the call of a step that Begin has admitted, or nil if the step must run. A
// nested step runs whenever the step around it does.
func (s *Journal) Replay(ctx context.Context, key details.Key) error {
	s.mu.Lock()
	p := &s.path
	// An edit, a checkpoint or a new value lets the job leave its path, but does not undo its fallback.
	if !p.kept[key.Name] || p.reachedLatestBarrier() || s.isNested(ctx) {
		s.mu.Unlock()
		return nil
	}
	if p.replayed == nil {
		p.replayed = map[string]error{}
	}
	if p.replayed[key.Name] == nil {
		p.replayed[key.Name] = fmt.Errorf("rebase: %s has failed in an earlier run", CallOf(key))
	}
	if p.resumed && !slices.Contains(p.unconfirmed, key.Name) {
		p.unconfirmed = append(p.unconfirmed, key.Name)
	}
	err := p.replayed[key.Name]
	s.mu.Unlock()
	s.forget(key, true)
	return err
}

// Unconfirmed returns the replayed steps whose failures a run gives up when it begins to wait: the checkpoint has led it
// past their barriers. A loop that saves its round before each new Sleep would otherwise never call its step again.
// s may be nil.
func (s *Journal) Unconfirmed() []string {
	if s == nil {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.path.unconfirmed)
}

// Replayed returns the steps whose replayed errors are in err. As in Blame, it also compares the texts. s may be nil.
func (s *Journal) Replayed(err error) []string {
	if s == nil || err == nil {
		return nil
	}
	s.mu.Lock()
	replayed := maps.Clone(s.path.replayed)
	s.mu.Unlock()
	if len(replayed) == 0 {
		return nil
	}
	var steps []string // as a named result, it would be allocated for each job
	loop.Examine(func() {
		text := payload.ErrorText(err)
		for step, replay := range replayed {
			if errors.Is(err, replay) || strings.Contains(text, replay.Error()) {
				steps = append(steps, step)
			}
		}
	})
	slices.Sort(steps)
	return steps
}
