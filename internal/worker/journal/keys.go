package journal

// A sealed value whose key is missing is neither a failure of the job nor a wrong value. The run stops until a deploy
// brings the key, and its error advises no edit, which would repeat an effect or discard the value.

import (
	"fmt"
	"strings"

	"github.com/rebasejobs/rebase/internal/payload"
)

// keyStopText contains "does not fit", like the error of each other stop. The runbook selects stopped jobs by these words.
const keyStopText = "rebase: a key is missing or does not fit: %s; the job continues when you deploy the key"

// A keyStop is the error of a run that has stopped for a key. It matches ErrMismatch and payload.NeedsKey. It lacks the
// text of ErrMismatch, because the code is right, and the job may have no steps.
type keyStop struct {
	error
	mismatch error
}

func (e *keyStop) Unwrap() []error { return []error{e.mismatch, e.error} }

// StopForKey stops the run because of err, which reports a missing key. Without a worker, s is nil, and it returns err.
func (s *Journal) StopForKey(err error) error {
	if s == nil {
		return err
	}
	text := fmt.Sprintf(keyStopText, strings.TrimPrefix(err.Error(), "rebase: "))
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.path.stop == nil {
		s.path.stop = &keyStop{error: payload.KeyError(text), mismatch: s.config.Errors.Mismatch}
		s.attempt.Interrupt(s.path.stop)
	}
	return s.path.stop
}
