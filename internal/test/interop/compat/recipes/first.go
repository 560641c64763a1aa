package main

// An offer ends with the first of several events. A job waits for one name at a time, so all events are one signal
// whose value has a kind.

import (
	"context"
	"time"

	"github.com/rebasejobs/rebase"
)

const (
	Offer    rebase.Task[string]     = "offer"
	Answered rebase.Signal[Response] = "answered"
)

type Response struct {
	Kind   string // "accepted", "declined" or "withdrawn"
	Reason string // only if declined
}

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
