package journal

// A sealed value whose key is missing is neither a failure of the job nor a wrong value. The run stops until a deploy
// brings the key, and its error advises no edit, which would repeat an effect or discard the value.

import "strings"

// StopForKey stops the run because of err, which reports a missing key. Without a worker, s is nil, and it returns err.
func (s *Journal) StopForKey(err error) error {
	if s == nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.stopLocked(strings.TrimPrefix(err.Error(), "rebase: "))
}
