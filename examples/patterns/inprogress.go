package patterns

// At most n calls are in progress, including those that wait for a signal. A limit of concurrency would count only the
// running ones. Each call joins one of n sequences, and a sequence begins a job when the previous one has ended.
//
// A slow call delays the others of its sequence, even if another sequence is empty. So give each wait a timeout.

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/rebasejobs/rebase"
)

const PhoneCall rebase.Task[int64] = "phone-call" // the payload is the id of your own row

// StartCall enqueues a call, of which at most lines are in progress. Consecutive ids spread the calls evenly.
func StartCall(ctx context.Context, queue *rebase.Queue, tx pgx.Tx, call, lines int64) (rebase.Enqueued, error) {
	return PhoneCall.EnqueueTx(ctx, queue, tx, call, &rebase.EnqueueOptions{
		Sequence:   fmt.Sprint("calls-", call%lines),
		AnyOutcome: true, // a dead letter must not block its line
	})
}
