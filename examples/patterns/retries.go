package patterns

// One step has its own tries, backoff and timeout, and the job continues with a fallback if they are used up. The tries
// use no attempt of the job, and it holds no slot between them.

import (
	"context"
	"time"

	"github.com/rebasejobs/rebase"
)

const Notify rebase.Task[string] = "notify" // the payload is the message

type Notifier struct {
	Push, Mail func(ctx context.Context, message string) (any, error)
	Backoff    rebase.Backoff // between two pushes
}

func (n Notifier) Handle(ctx context.Context, job *rebase.Job, message string) error {
	tries := &rebase.TryOptions{MaxAttempts: 5, Backoff: n.Backoff, Timeout: 10 * time.Second}
	_, failed, err := rebase.Try(ctx, job, "push", func(ctx context.Context) (any, error) { return n.Push(ctx, message) }, tries)
	if err != nil || failed == nil {
		return err
	}
	_, err = rebase.Step(ctx, job, "mail", func(ctx context.Context) (any, error) { return n.Mail(ctx, message) })
	return err
}
