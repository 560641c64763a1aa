// Package stop names the reasons why a claim takes no more jobs of a task.
//
// Each claim ends with a reason for each of its tasks. The turns of the lanes, the next claim and the end of RunOnce
// follow from it:
//
//	reason    the lane queue moves             the next claim of the task          RunOnce
//	NoJob     past all lanes of the claim      when a lane is in the queue         ends after an empty poll
//	NoRoom    past the last lane with a job    when the worker has room            continues
//	NoToken   past the last lane with a job    when there are tokens               waits
//	NoSlot    past the last lane with a job    when a job of the task has ended    waits
//	NoLock    not at all                       after a moment                      waits
//
// A counted claim also names the lanes whose own rates are used up. These leave the queue and are throttled, and
// RunOnce waits for them.
package stop

// A Reason is why a claim took no more jobs of a task. A counted claim returns its text.
type Reason string

const (
	NoJob   Reason = "job"   // the lanes have no other job that may start
	NoRoom  Reason = "room"  // the claim has as many jobs as the worker asked for
	NoToken Reason = "token" // the rate of the task is used up
	NoSlot  Reason = "slot"  // the task has as many running jobs as its limit allows
	NoLock  Reason = "lock"  // another worker is counting
)
