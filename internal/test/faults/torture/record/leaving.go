//go:build unix

// The audit has no column for the reason why a job stopped running. The reason follows from the
// difference between two consecutive lines of the job.

package record

// The ways in which a job leaves the status running.
const (
	LeftSucceeded = "succeeded"
	LeftFailed    = "failed"
	LeftDead      = "dead"
	LeftSnoozed   = "snoozed"
	LeftSetback   = "setback"
	LeftOff       = "called off" // the handler returned ErrCancelled
	LeftReleased  = "released"
	LeftReaped    = "reaped"
	LeftCancelled = "cancelled" // by an operator
)

// Leaving returns how a job left the status running, or "" if the change is not a known one.
func Leaving(last, s *State) string {
	switch {
	case s.Op != "U":
		return ""
	case s.Fence == -last.Fence && s.Status == "pending" && s.Attempts < last.Attempts && s.Setbacks > last.Setbacks:
		return LeftSetback
	case s.Fence == -last.Fence && s.Status == "pending" && s.Attempts < last.Attempts:
		return LeftSnoozed
	case s.Fence == -last.Fence:
		return map[string]string{"pending": LeftFailed, "failed": LeftDead, "succeeded": LeftSucceeded, "cancelled": LeftOff}[s.Status]
	case s.Fence != 0:
		return ""
	case s.Crashes > last.Crashes:
		return LeftReaped
	case s.Status == "cancelled":
		return LeftCancelled
	case s.Status == "pending":
		return LeftReleased
	}
	return ""
}
