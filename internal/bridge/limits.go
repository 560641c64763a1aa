package bridge

import "context"

// The changes of limits that only the command line and the dashboard offer. Unlike Queue.SetLimits, each keeps all
// other limits. Their first parameter after ctx is a *rebase.Queue.

var (
	// PauseLane pauses a lane, and adds the operator's name to the reason of its limits.
	PauseLane func(ctx context.Context, queue any, task, lane, operator string) (changed bool, err error)

	// ResumeLane ends the pause of a lane.
	ResumeLane func(ctx context.Context, queue any, task, lane string) (changed bool, err error)

	// EndHold ends the hold of a lane or, if lane is "", of the task. Use action.EndHold, which also makes the refused
	// jobs due.
	EndHold func(ctx context.Context, queue any, task, lane string) (changed bool, err error)
)
