package patterns

// A reminder rings at a time that a signal can move. Each wait stores its deadline and its outcome, so later runs
// repeat the loop quickly. A job has at most 1,000 waits; for more moves, see endless.go.

import (
	"context"
	"time"

	"github.com/rebasejobs/rebase"
)

const (
	Reminder rebase.Task[time.Time]   = "reminder"
	Moved    rebase.Signal[time.Time] = "moved"
)

type Reminders struct {
	Ring func(ctx context.Context, at time.Time) error
}

func (r Reminders) Handle(ctx context.Context, job *rebase.Job, at time.Time) error {
	for {
		next, moved, err := Moved.Await(ctx, job, max(time.Until(at), time.Microsecond)) // zero would mean no timeout
		if err != nil {
			return err
		}
		if !moved {
			return r.Ring(ctx, at)
		}
		at = next
	}
}
