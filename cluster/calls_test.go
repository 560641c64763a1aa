package cluster_test

import (
	"context"
	"errors"
	"os"
	"regexp"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/bridge"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/webhook"
)

// A call writes to the queue in the caller's transaction. job is running, and other is the id of a job that waits.
type call func(ctx context.Context, q *rebase.Queue, tx pgx.Tx, job *rebase.Job, other int64) error

func second[T any](_ T, err error) error { return err }

var calls = map[string]call{
	"EnqueueTx": func(ctx context.Context, q *rebase.Queue, tx pgx.Tx, _ *rebase.Job, _ int64) error {
		return second(q.EnqueueTx(ctx, tx, "new", nil, nil))
	},
	"EnqueueManyTx": func(ctx context.Context, q *rebase.Queue, tx pgx.Tx, _ *rebase.Job, _ int64) error {
		return second(q.EnqueueManyTx(ctx, tx, []rebase.Item{{Task: "new"}, {Task: "new"}}))
	},
	"PublishTx": func(ctx context.Context, q *rebase.Queue, tx pgx.Tx, _ *rebase.Job, _ int64) error {
		return second(rebase.Topic[int]("topic").PublishTx(ctx, q, tx, 1, nil))
	},
	"CancelTx": func(ctx context.Context, q *rebase.Queue, tx pgx.Tx, _ *rebase.Job, other int64) error {
		return q.CancelTx(ctx, tx, other, "")
	},
	"SendTx": func(ctx context.Context, q *rebase.Queue, tx pgx.Tx, _ *rebase.Job, other int64) error {
		return rebase.Signal[int]("signal").SendTx(ctx, q, tx, other, 1)
	},
	"SendOrStartTx": func(ctx context.Context, q *rebase.Queue, tx pgx.Tx, _ *rebase.Job, _ int64) error {
		return second(rebase.Signal[int]("signal").SendOrStartTx(ctx, q, tx, rebase.Item{Task: "new", Options: harness.Keyed("key")}, 1))
	},
	"CompleteTx": func(ctx context.Context, _ *rebase.Queue, tx pgx.Tx, job *rebase.Job, _ int64) error {
		return job.CompleteTx(ctx, tx)
	},
	"SaveTx": func(ctx context.Context, _ *rebase.Queue, tx pgx.Tx, job *rebase.Job, _ int64) error {
		return job.SaveTx(ctx, tx, 1)
	},
	"SetScheduleTx": func(ctx context.Context, q *rebase.Queue, tx pgx.Tx, _ *rebase.Job, _ int64) error {
		return q.SetScheduleTx(ctx, tx, rebase.Schedule{ID: "new", Cron: "@yearly", Task: "new"})
	},
	"DeleteScheduleTx": func(ctx context.Context, q *rebase.Queue, tx pgx.Tx, _ *rebase.Job, _ int64) error {
		return q.DeleteScheduleTx(ctx, tx, "old")
	},
	"webhook.Send": func(ctx context.Context, q *rebase.Queue, tx pgx.Tx, _ *rebase.Job, _ int64) error {
		return second(webhook.New(q, webhook.Static(nil), nil).Send(ctx, tx, webhook.Delivery{Endpoint: "e", Event: "x", Body: []byte(`{}`)}))
	},
}

// inHandler calls f in the handler of a job of the queue, and returns its error. The schedule "old" exists before f
// takes a snapshot.
func inHandler(t *testing.T, q *rebase.Queue, f func(ctx context.Context, job *rebase.Job, other int64) error) (err error) {
	require.NoError(t, q.SetSchedule(t.Context(), rebase.Schedule{ID: "old", Cron: harness.DistantCron(), Task: "old"}))
	other, err := q.Enqueue(t.Context(), "other", nil, nil)
	require.NoError(t, err)
	_, err = q.Enqueue(t.Context(), "call", nil, &rebase.EnqueueOptions{MaxAttempts: 1})
	require.NoError(t, err)
	w := rebase.NewWorker(q, nil)
	w.Register("call", func(ctx context.Context, job *rebase.Job) error {
		err = f(ctx, job, other.ID)
		return err
	}, nil)
	n, failed := w.RunOnce(t.Context())
	require.NoError(t, failed)
	require.Equal(t, 1, n)
	return err
}

// A new function with a transaction fails this test until it has a case. This test shows that the queue calls its hook. The
// tests for Citus show the effect.
func TestEachCallWithATransactionSendsTheAnchorInIt(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	api, err := os.ReadFile("../api/rebase.txt")
	require.NoError(t, err)
	functions := regexp.MustCompile(`(?m)^(?:func (?:\(.*?\) )?|\t)(\w+).*\(.*pgx\.Tx[,)]`).FindAllStringSubmatch(string(api), -1)
	require.NotEmpty(t, functions)
	for _, m := range functions {
		require.True(t, calls[m[1]] != nil || m[1] == "StepTx" || m[1] == "TryTx" || m[1] == "Archive", "%s has no case", m[1])
	}

	r := harness.NewRig(t)
	bridge.Join(r.Q, &bridge.Node{Anchor: func(ctx context.Context, tx pgx.Tx) error {
		return second(tx.Exec(ctx, `set local test.anchored = 'yes'`))
	}})
	anchored := func(ctx context.Context, tx pgx.Tx) (yes bool, err error) {
		err = tx.QueryRow(ctx, `select coalesce(current_setting('test.anchored', true) = 'yes', false)`).Scan(&yes)
		if err == nil && !yes {
			err = errors.New("no anchor")
		}
		return yes, err
	}
	for name, call := range calls {
		require.NoError(t, inHandler(t, r.Q, func(ctx context.Context, job *rebase.Job, other int64) error {
			return pgx.BeginFunc(ctx, r.Pool, func(tx pgx.Tx) error {
				return errors.Join(call(ctx, r.Q, tx, job, other), second(anchored(ctx, tx)))
			})
		}), name)
	}
	require.NoError(t, inHandler(t, r.Q, func(ctx context.Context, job *rebase.Job, _ int64) error {
		return second(rebase.StepTx(ctx, job, "step", anchored))
	}), "StepTx")
	require.NoError(t, inHandler(t, r.Q, func(ctx context.Context, job *rebase.Job, _ int64) error {
		_, failed, err := rebase.TryTx(ctx, job, "try", anchored, nil)
		if failed != nil {
			return failed
		}
		return err
	}), "TryTx")
	r.Enqueue("batch", nil)
	w := r.Worker(nil)
	rebase.Task[any]("batch").HandleBatch(w, func(ctx context.Context, b rebase.Batch[any]) error {
		return pgx.BeginFunc(ctx, r.Pool, func(tx pgx.Tx) error { return errors.Join(b.CompleteTx(ctx, tx), second(anchored(ctx, tx))) })
	}, nil)
	require.NoError(t, second(w.RunOnce(t.Context())))
	require.Equal(t, 1, r.Count(`task = 'batch' and status = 'succeeded'`), "Batch.CompleteTx")
	require.NoError(t, inArchive(r, r.Q, func(ctx context.Context, tx pgx.Tx) error { return second(anchored(ctx, tx)) }), "Archive")
}

// A batch cannot contain the anchor, which may first have to ask other nodes.
func TestEnqueueInBatchIsRefusedOnlyOnANodeThatNeedsTheAnchor(t *testing.T) {
	t.Parallel()
	plain, citus := rebase.New(nil, nil), rebase.New(nil, nil)
	bridge.Join(plain, &bridge.Node{Name: "eu"})
	bridge.Join(citus, &bridge.Node{Anchor: func(context.Context, pgx.Tx) error { return nil }})
	batch := new(pgx.Batch)

	var refusal *rebase.PayloadError
	require.ErrorAs(t, second(citus.EnqueueInBatch(t.Context(), batch, rebase.Item{Task: "new"})), &refusal)
	require.Equal(t, "batch", refusal.Field)
	require.Zero(t, batch.Len())

	require.NoError(t, second(plain.EnqueueInBatch(t.Context(), batch, rebase.Item{Task: "new"})))
	require.Equal(t, 1, batch.Len())
}

// inArchive calls f in Retention.Archive, and returns its error. The queue must have a job that has succeeded.
func inArchive(r *harness.Rig, q *rebase.Queue, f func(context.Context, pgx.Tx) error) error {
	r.Exec(`update rebase.jobs set finished_at = finished_at - interval '2 hours' where status = 'succeeded'`)
	archived := make(chan error, 1)
	running := r.Start(rebase.NewWorker(q, &rebase.WorkerOptions{Retention: rebase.Retention{
		Succeeded: time.Hour,
		Archive: func(ctx context.Context, tx pgx.Tx, _ []*rebase.Job) error {
			err := f(ctx, tx)
			select {
			case archived <- err:
			default: // a later batch
			}
			return err
		},
	}}))
	defer running.Stop()
	return harness.Await(r.T, archived)
}
