package durable_test

// The recipes of docs/steps.md.

import (
	"context"
	"errors"
	"os"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
)

func TestTheRecipesAreThoseOfTheDocument(t *testing.T) {
	t.Parallel()
	words := func(file string) string {
		text, err := os.ReadFile(file)
		require.NoError(t, err)
		return strings.Join(strings.Fields(string(text)), " ")
	}
	page, source := words(harness.Root("docs/steps.md")), words("recipes_test.go")
	for _, heading := range []string{"## Undo a step", "## An endless loop"} {
		_, section, _ := strings.Cut(page, heading)
		_, code, found := strings.Cut(section, "```go")
		require.True(t, found, heading)
		code, _, _ = strings.Cut(code, "```")
		require.Contains(t, source, code)
	}
}

var ErrAccountClosed = errors.New("the account is closed")

// A Bank notes the effects of a transfer.
type Bank struct {
	*rig
	failure error // the result of deposits
}

func (b *Bank) withdraw(context.Context) (any, error) {
	b.note("withdraw")
	return nil, nil
}

func (b *Bank) refund(context.Context) (any, error) {
	b.note("refund")
	return nil, nil
}

func (b *Bank) deposit(context.Context) error {
	if b.failure == nil {
		b.note("deposit")
	}
	return b.failure
}

func (b *Bank) transfer(ctx context.Context, job *rebase.Job) error {
	if _, err := rebase.Step(ctx, job, "withdraw", b.withdraw); err != nil {
		return err
	}
	deposited, err := rebase.Step(ctx, job, "deposit", func(ctx context.Context) (bool, error) {
		err := b.deposit(ctx)
		if errors.Is(err, ErrAccountClosed) {
			return false, nil // final: this value is stored
		}
		return true, err // after any other error, the next attempt calls deposit again
	})
	if err != nil || deposited {
		return err
	}
	if _, err := rebase.Step(ctx, job, "refund", b.refund); err != nil {
		return err
	}
	return rebase.Permanent(ErrAccountClosed)
}

func TestARefundedTransferIsNotDepositedByARetry(t *testing.T) {
	b := &Bank{rig: newRig(t), failure: ErrAccountClosed}
	b.run(b.transfer, rebase.StatusFailed, "withdraw", "refund")
	b.failure = nil
	require.NoError(t, b.Q.Retry(t.Context(), b.id))
	b.run(b.transfer, rebase.StatusFailed)
}

func TestATransferContinuesWithoutARefundAfterAnOutage(t *testing.T) {
	b := &Bank{rig: newRig(t), failure: harness.ErrBoom}
	b.Exec(`update rebase.jobs set max_attempts = 2`)
	b.run(b.transfer, rebase.StatusPending, "withdraw")
	b.runNow()
	b.run(b.transfer, rebase.StatusFailed)
	b.failure = nil
	require.NoError(t, b.Q.Retry(t.Context(), b.id))
	b.run(b.transfer, rebase.StatusSucceeded, "deposit")
}

func TestAnEndlessLoopKeepsItsIDAndItsSignals(t *testing.T) {
	t.Parallel()
	const (
		Tally rebase.Task[int]   = "tally"
		Add   rebase.Signal[int] = "add"
	)
	r := harness.NewRig(t)
	queue, worker := r.Q, r.Worker(nil)
	Tally.Handle(worker, func(ctx context.Context, job *rebase.Job, total int) error {
		n, _, err := Add.Await(ctx, job, 0)
		if err != nil {
			return err
		}
		_, err = rebase.StepTx(ctx, job, "next round", func(ctx context.Context, tx pgx.Tx) (rebase.Enqueued, error) {
			return Tally.EnqueueTx(ctx, queue, tx, total+n, &rebase.EnqueueOptions{IdempotencyKey: job.IdempotencyKey, Replace: true})
		})
		if err != nil {
			return err
		}
		return rebase.Snooze(0)
	}, nil)
	id := harness.One(t)(Tally.Enqueue(t.Context(), queue, 0, harness.Keyed("account-7")))
	for _, n := range []int{1, 10, 100} {
		require.NoError(t, Add.Send(t.Context(), queue, id, n))
	}
	r.Start(worker)
	r.Until(func() bool { return string(r.Job(id).Payload) == "111" }, "three rounds have ended")
	require.NoError(t, Add.Send(t.Context(), queue, id, 1000))
	r.Until(func() bool { return string(r.Job(id).Payload) == "1111" }, "the fourth round has ended")
	require.Equal(t, 1, r.Jobs())
	require.Zero(t, harness.Ask[int](r, `select count(*) from rebase.steps where kind = 'step'`))
}
