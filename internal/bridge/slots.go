package bridge

import "time"

// The requests of package webhook wait for their answers without a slot; see dispatch.Attempt.LeaveSlot.

// LeavesSlots declares that the handlers of a registered task of a *rebase.Worker call LeaveSlot after the given time.
// most is the maximum number of these handlers, with or without a slot. If zero, there is no maximum.
var LeavesSlots func(worker any, task string, after time.Duration, most int)

// LeaveSlot frees the slot of a running *rebase.Job, whose attempt continues.
var LeaveSlot func(job any)
