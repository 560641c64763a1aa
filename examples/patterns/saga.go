package patterns

// A transfer is either delivered or refunded. Try stores the final failure of the deposit, so no later run, not even
// after an operator's Retry, makes the deposit after the refund.

import (
	"context"

	"github.com/rebasejobs/rebase"
)

const Transfer rebase.Task[string] = "transfer" // the payload is the id of the transfer

// A Bank makes each movement at most once for an id.
type Bank struct {
	Move func(ctx context.Context, movement, id string) error
}

func (b Bank) Handle(ctx context.Context, job *rebase.Job, id string) error {
	move := func(movement string) func(context.Context) (any, error) {
		return func(ctx context.Context) (any, error) { return nil, b.Move(ctx, movement, id) }
	}
	if _, err := rebase.Step(ctx, job, "withdraw", move("withdraw")); err != nil {
		return err
	}
	_, failed, err := rebase.Try(ctx, job, "deposit", move("deposit"), nil)
	if err != nil || failed == nil {
		return err
	}
	if _, err := rebase.Step(ctx, job, "refund", move("refund")); err != nil {
		return err
	}
	return rebase.Permanent(failed)
}
