package bridge

// Outcome returns the outcome that the worker records if the handler of a *rebase.Job returns err now: "succeeded",
// "failed", "snoozed", "cancelled" or "released". decisive is the error that causes it, or nil after a success or a
// handover. cause is the cause of the end of the handler's context, or nil. If the job is a nil pointer or has no
// worker, only cause and err count.
var Outcome func(job any, cause, err error) (outcome string, decisive error)
