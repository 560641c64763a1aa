//go:build unix

// The settings of the workers by which the rules judge. The program must use the same.

package rules

import "time"

// The tasks with limits of their own.
const (
	TaskTimed = "timed" // with a timeout of TimedOut
	TaskLaned = "laned" // at most LaneLimit at a time for each lane
)

// The limits of the workers, and of a quiet queue.
const (
	// Longest is the timeout of the other tasks: how long a handler may hang on a connection of its own that lies
	// in a black hole. It must fit into the time in which the queue has to be empty (Patience).
	Longest      = 8 * time.Second
	TimedOut     = 1500 * time.Millisecond
	LaneLimit    = 2
	KeepFor      = 4 * time.Second // succeeded and cancelled jobs
	KeepDeadFor  = 8 * time.Second
	ShutdownTime = 3 * time.Second
	Patience     = 30 * time.Second // for an empty queue, beyond one lease
	maxSetbacks  = 25               // that cost no attempt, in a row
)
