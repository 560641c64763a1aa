package sealed

import "github.com/rebasejobs/rebase/internal/payload"

// ForgetKeys returns to the state of a process that has not called SetKeys.
func ForgetKeys() {
	keys.Store(nil)
	payload.HasKeys.Store(false)
}
