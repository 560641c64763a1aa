package patterns

// An offer ends with the first of several events. A job waits for one name at a time, so all events are one signal
// whose value has a kind.

import (
	"context"
	"time"

	"github.com/rebasejobs/rebase"
)

// The task and the signal of [HandleOffer].
//
// Deprecated: Use [rebase.Job.Select]. They keep working.
const (
	Offer    rebase.Task[string]     = "offer"
	Answered rebase.Signal[Response] = "answered"
)

// A Response is the value of Answered.
//
// Deprecated: Use [rebase.Job.Select]. Response keeps working.
type Response struct {
	Kind   string // "accepted", "declined" or "withdrawn"
	Reason string // only if declined
}

// HandleOffer is the handler of Offer.
//
// Deprecated: Use [rebase.Job.Select]. HandleOffer keeps working.
func HandleOffer(ctx context.Context, job *rebase.Job, _ string) error {
	first, ok, err := Answered.Await(ctx, job, 48*time.Hour)
	switch {
	case err != nil:
		return err
	case !ok:
		return job.SetResult("expired")
	case first.Kind == "declined":
		return job.SetResult("declined: " + first.Reason)
	}
	return job.SetResult(first.Kind)
}
