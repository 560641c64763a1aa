package patterns

// A user gets one mail for a burst of comments. Senders know only the user. The first comment starts the job, and the
// job ends when none has come for ten minutes. A comment that arrives while it ends goes to the next job.

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/rebasejobs/rebase"
)

const (
	Digest    rebase.Task[string]   = "digest" // the payload and the key are the user
	Commented rebase.Signal[string] = "commented"
)

type Digests struct {
	Queue *rebase.Queue
	Mail  func(ctx context.Context, user string, comments []string) error
}

func (d Digests) Add(ctx context.Context, tx pgx.Tx, user, comment string) error {
	_, err := Commented.SendOrStartTx(ctx, d.Queue, tx, Digest.Item(user, &rebase.EnqueueOptions{IdempotencyKey: user}), comment)
	return err
}

func (d Digests) Handle(ctx context.Context, job *rebase.Job, user string) error {
	var comments []string
	for len(comments) < 50 { // the others go to the next job
		comment, ok, err := Commented.Await(ctx, job, 10*time.Minute)
		if err != nil {
			return err
		}
		if !ok {
			break
		}
		comments = append(comments, comment)
	}
	return d.Mail(ctx, user, comments)
}

// SendKeyTx sends a signal to the unfinished job of a key, and starts none. It returns ErrNotFound if there is no such
// job. As with SendTx, the job can succeed without receiving the signal.
func SendKeyTx[T any](ctx context.Context, q *rebase.Queue, tx pgx.Tx, task, key string, signal rebase.Signal[T], v T) error {
	for job, err := range q.Jobs(ctx, rebase.Filter{Task: task, IdempotencyKey: key, Unfinished: true}) {
		if err != nil {
			return err
		}
		return signal.SendTx(ctx, q, tx, job.ID, v)
	}
	return rebase.ErrNotFound
}
