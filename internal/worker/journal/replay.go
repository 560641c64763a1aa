package journal

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/rebasejobs/rebase/internal/loop"
	"github.com/rebasejobs/rebase/internal/payload"
	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/store/details"
)

// A handler that continues to a barrier after a step's error may have taken a fallback, such as an invoice for a declined
// card. The step must not succeed in a later run. So the job keeps the failure, and a run that has not reached the latest
// barrier gets an error without a call. After that barrier the step is called, as in a loop that retries it after a Sleep.
//
// The replayed error answers errors.Is, but not errors.As. It notes each question that it cannot answer. The first run
// went on to something that is stored. So a run is misled if it asks such a question, and then begins something new or
// gives its own answer before it reaches anything stored. It is also misled if it returns the error at that place, for
// example after a comparison with ==. Nothing begins in a misled run, and it ends in one of two ways:
//
//   - If a step was stored after the failure, the job stops, because another call could follow its own fallback.
//   - Otherwise the job gives the failure up, and runs again without using an attempt. So it does if the handler has only
//     postponed the error, and returns it later. A failure is kept only once, so each step causes at most one such run.

// A replay is the kept failure of a step, as this run has returned it.
type replay struct {
	text  string
	asked atomic.Bool // a question is unanswered, and the run has reached nothing stored since
	// passed reports that the run has reached something stored since the latest error. Journal.mu guards it.
	passed bool
}

func (r *replay) Error() string { return r.text }

// A replayedError is the error of one call.
type replayedError struct {
	*replay
	cause string // see cause.go
}

func (e *replayedError) Is(target error) bool {
	switch own := target.(type) { // the worker's questions mislead no handler
	case *replay:
		return own == e.replay
	case *replayedError:
		return own.replay == e.replay
	}
	is, certain := matches(e.cause, target)
	if !certain {
		e.asked.Store(true)
	}
	return is
}

func (e *replayedError) As(any) bool {
	e.asked.Store(true)
	return false
}

// Replay returns the error that replaces the call of a step that Begin has admitted, or nil if the step must run. A
// nested step runs whenever the step around it does.
func (s *Journal) Replay(ctx context.Context, key details.Key) error {
	s.mu.Lock()
	p := &s.path
	// An edit, a checkpoint or a new value lets the job leave its path, but does not undo its fallback.
	if !p.replays(key.Name) || s.isNested(ctx) {
		s.mu.Unlock()
		return nil
	}
	err := p.replay(key)
	s.mu.Unlock()
	if wasCancelled(err.cause) {
		select {
		case <-ctx.Done():
		case <-time.After(siblingTime):
		}
	}
	s.forget(key, true)
	return err
}

// siblingTime is how long the error of a cancelled call waits for its cancellation. The sibling's error then comes first,
// as in the run that has stored both.
const siblingTime = time.Second

// replay returns the error for the next call of a step whose failure is kept.
func (p *path) replay(key details.Key) *replayedError {
	step := key.Name
	if p.replayed[step] == nil {
		p.replayed[step] = &replay{text: fmt.Sprintf("rebase: %s has failed in an earlier run", CallOf(key))}
	}
	p.replayed[step].passed = false
	if p.resumed && !slices.Contains(p.unconfirmed, step) {
		p.unconfirmed = append(p.unconfirmed, step)
	}
	err := &replayedError{replay: p.replayed[step]}
	if causes := p.kept[step].Causes; len(causes) > 0 {
		calls := len(p.failureOf(step).causes)
		err.cause = causes[min(calls, len(causes)-1)]
	}
	return err
}

// confirm records that the run has reached something stored, so the replayed errors have not misled it.
func (p *path) confirm() {
	for _, r := range p.replayed {
		r.asked.Store(false)
		r.passed = true
	}
}

// misleading returns the steps that have misled the run if it now leaves its path. returned are those whose errors the
// handler has returned.
func (p *path) misleading(returned []string) (steps []string) {
	for step, r := range p.replayed {
		asked := r.asked.Load()
		unrecognised := !r.passed && slices.Contains(returned, step)
		// A checkpoint or an edit explains another branch, unless the handler has asked for a kind of failure. A row without
		// causes answers no question, so not even the usual one for context.Canceled.
		askedForKind := asked && len(p.kept[step].Causes) > 0
		leaves := (asked || unrecognised) && p.ahead() != nil
		if leaves || askedForKind && p.replays(step) {
			steps = append(steps, step)
		}
	}
	slices.Sort(steps)
	return steps
}

// doubtfulReplay returns a warning for the error of a run that has left its path directly after a replayed error, or "".
// A handler that compares texts asks no question, so its run is not known to be misled.
func (p *path) doubtfulReplay() string {
	for _, step := range slices.Sorted(maps.Keys(p.replayed)) {
		if !p.replayed[step].passed {
			return fmt.Sprintf("; step %q has failed in an earlier run, so unless the code has changed, the handler has not recognised "+
				"its replayed error, and a new path would continue without that step's work", step)
		}
	}
	return ""
}

// withCancelled adds to the steps those whose calls were only cancelled, unless a step has followed them. Their replayed
// errors would otherwise cancel the new calls of their siblings.
func (p *path) withCancelled(steps []string) []string {
	if len(steps) == 0 {
		return nil
	}
	for step, f := range p.kept {
		if !f.Followed && slices.ContainsFunc(f.Causes, wasCancelled) {
			steps = append(steps, step)
		}
	}
	return slices.Compact(slices.Sorted(slices.Values(steps)))
}

const misledAdvice = "test that error with errors.Is, or return it as the step's value; a later step has followed the failure, " +
	"and may have replaced its work, so undo that step's effect before you call the failed step again with: "

// endIfMisledLocked is called before the run leaves its path. If the run is misled, it ends the run and returns the
// error for the handler. returned is as in misleading.
func (s *Journal) endIfMisledLocked(returned []string) error {
	p := &s.path
	if p.givenUp != nil {
		return p.replayed[p.givenUp[0]]
	}
	steps := p.misleading(returned)
	if steps == nil {
		return nil
	}
	followed := slices.DeleteFunc(slices.Clone(steps), func(step string) bool { return !p.kept[step].Followed })
	if len(followed) > 0 {
		call := CallOf(details.Key{Name: followed[0]})
		return s.stopLocked(call + " has failed in an earlier run, and the handler has not recognised the replayed error; " +
			misledAdvice + s.forgetCommand(followed))
	}
	p.givenUp = steps
	s.attempt.Interrupt(p.replayed[steps[0]])
	return p.replayed[steps[0]]
}

// endIfMisled is endIfMisledLocked for a call that stores something, and is neither a step nor a wait.
func (s *Journal) endIfMisled() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.path.replayed) == 0 || callers().has(runStep) { // the step around the call was admitted
		return nil
	}
	return s.endIfMisledLocked(nil)
}

// Answered is called with the handler's answer, and ends the run if that answer shows that it was misled. It returns the
// steps whose failures the job gives up unless it stops, and the error that then counts. s may be nil.
func (s *Journal) Answered(err error) (givenUp []string, _ error) {
	if s == nil {
		return nil, nil
	}
	s.mu.Lock()
	replayed := maps.Clone(s.path.replayed)
	s.mu.Unlock()
	if len(replayed) == 0 {
		return nil, nil
	}
	returned := returnedAmong(replayed, err)
	shows := returned != nil || s.isOwnAnswer(err)
	s.mu.Lock()
	defer s.mu.Unlock()
	if shows || s.path.givenUp != nil {
		if misled := s.endIfMisledLocked(returned); returned == nil {
			err = misled
		}
	}
	return s.path.withCancelled(slices.Concat(returned, s.path.givenUp)), err
}

// returnedAmong returns the steps whose replayed errors are in err. As in Blame, it also compares the texts.
func returnedAmong(replayed map[string]*replay, err error) (steps []string) {
	loop.Examine(func() {
		text := payload.ErrorText(err)
		for step, r := range replayed {
			if errors.Is(err, r) || strings.Contains(text, r.text) {
				steps = append(steps, step)
			}
		}
	})
	return steps
}

// isOwnAnswer reports whether the handler's branch has decided its answer, and not a shutdown, a timeout, an outage, a
// panic or a wait.
func (s *Journal) isOwnAnswer(err error) (own bool) {
	_, wait, _ := s.attempt.Ending()
	e := s.config.Errors
	if wait != nil || s.attempt.Handler.Err() != nil || s.Omission() != nil || s.Panicked() != nil || e.IsPanic(err) {
		return false
	}
	loop.Examine(func() {
		unavailable := pg.SQLState(err) != "" && e.IsUnavailable(err)
		own = e.IsPermanent(err) || !unavailable && !e.IsCut(err)
	})
	return own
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
