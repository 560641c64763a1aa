package rebasetest_test

import (
	"context"
	"testing"

	"github.com/jackc/pgx/v5/stdlib"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/rebasetest"
)

func TestASubscriberReadsTheStepsOfAJobThatHasEndedInTheTransaction(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	const apologise rebase.Task[mail] = "apologise"
	for way, returns := range map[string]error{"CancelTx": rebase.Snooze(0), "ErrCancelled": rebase.ErrCancelled, "failure": rebase.Permanent(context.Canceled)} {
		b := newBench(t)
		id := b.mail("ada", nil)
		w := b.worker(func(ctx context.Context, job *rebase.Job, _ mail) error {
			_, err := rebase.Step(ctx, job, "draft", func(context.Context) (string, error) { return "Dear Ada", nil })
			require.NoError(t, err)
			return returns
		}, nil)
		var draft string
		sendMail.Cancelled().Subscribe(w, apologise)
		sendMail.Failed().Subscribe(w, apologise)
		apologise.Handle(w, func(ctx context.Context, job *rebase.Job, _ mail) (err error) {
			draft, _, err = rebase.StoredStep[string](ctx, b.queue, job.Source, "draft")
			return err
		}, nil)

		rebasetest.WorkOne(t, b.tx, w, sendMail)
		if way == "CancelTx" {
			rebasetest.Subscribe(t, b.tx, w)
			require.NoError(t, b.queue.CancelTx(t.Context(), b.tx, id, ""))
		}
		require.Equal(t, id, rebasetest.RequireEnqueued(t, b.tx, apologise).Source, way)
		require.NoError(t, rebasetest.WorkOne(t, b.tx, w, apologise).Err, way)
		require.Equal(t, "Dear Ada", draft, way)
	}
}

func TestASignalToAKeyMovesToTheNextJobInTheTransaction(t *testing.T) {
	t.Parallel()
	for _, driver := range []string{"pgx", "database/sql"} {
		t.Run(driver, func(t *testing.T) {
			b := newBench(t)
			if driver != "pgx" {
				db := stdlib.OpenDBFromPool(b.pool)
				defer db.Close()
				tx, err := db.BeginTx(t.Context(), nil)
				require.NoError(t, err)
				defer tx.Rollback()
				b.tx = rebase.SQL(tx)
			}
			item := sendMail.Item(mail{"ada"}, &rebase.EnqueueOptions{IdempotencyKey: "ada"})
			for _, by := range []string{"ann", "bob"} {
				_, err := approved.SendOrStartTx(t.Context(), b.queue, b.tx, item, by)
				require.NoError(t, err)
			}
			var seen []string
			w := b.worker(func(ctx context.Context, job *rebase.Job, _ mail) error {
				by, _, err := approved.Await(ctx, job, 0)
				seen = append(seen, by)
				return err
			}, nil)
			first, second := rebasetest.WorkOne(t, b.tx, w, sendMail), rebasetest.WorkOne(t, b.tx, w, sendMail)
			require.NotEqual(t, first.Job.ID, second.Job.ID)
			require.Equal(t, []string{"ann", "bob"}, seen)
		})
	}
}
