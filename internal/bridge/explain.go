package bridge

// Some reasons of Explain have several causes, which need different advice. These are the causes that differ from the
// plain meaning of their reason.
const (
	TaskLimit   = "task_limit"   // ReasonSlotsBusy: the task is at a limit that was set at run time
	OtherTask   = "other_task"   // ReasonSlotsBusy: another task has the largest share of the slots
	SlowOutput  = "slow_output"  // ReasonSlotsBusy: a worker cannot store the output of its jobs fast enough
	AlsoLimited = "also_limited" // ReasonSlotsBusy: a limit or a rate also applies, but is not reached at this moment
	Limited     = "limited"      // ReasonWaiting: a limit or a rate applies, but is not reached at this moment
)

// CauseOf returns one of these causes for a *rebase.Explanation, or else its Reason.
var CauseOf func(explanation any) string
