package repository_test

// This test runs the recipe of docs/guides/topics.md that publishes an event only once.

import (
	"context"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
)

type Order struct{ Number int }

const OrderPaid rebase.Topic[Order] = "order.paid"

const PublishPaid rebase.Task[Order] = "publish-order-paid"

func publishOnce(ctx context.Context, queue *rebase.Queue, tx pgx.Tx, eventID string, order Order) error {
	opts := &rebase.EnqueueOptions{IdempotencyKey: eventID, UniqueFor: 7 * 24 * time.Hour}
	_, err := PublishPaid.EnqueueTx(ctx, queue, tx, order, opts)
	return err
}

func registerPublisher(pool *pgxpool.Pool, queue *rebase.Queue, worker *rebase.Worker) {
	PublishPaid.Handle(worker, func(ctx context.Context, job *rebase.Job, order Order) error {
		return pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
			if _, err := OrderPaid.PublishTx(ctx, queue, tx, order, nil); err != nil {
				return err
			}
			return job.CompleteTx(ctx, tx)
		})
	}, nil)
}

// failFirstEnd lets the publisher's first attempt fail after PublishTx. A sequence counts despite the rollback.
const failFirstEnd = `
create sequence public.ends;
create function public.fail_first() returns trigger language plpgsql as $$
begin
  if nextval('public.ends') = 1 then
    raise 'the first attempt fails';
  end if;
  return new;
end $$;
create trigger fail_first after update on rebase.jobs for each row
when (new.task = 'publish-order-paid' and new.status = 'succeeded') execute function public.fail_first()`

func TestTheDocumentedPublisherGivesEachSubscriberARepeatedEventOnce(t *testing.T) {
	inRoot(t)
	t.Parallel()
	const guide = "docs/guides/topics.md"
	blocks, _ := split(guide, documents(t)[guide])
	i := slices.IndexFunc(blocks, func(b block) bool { return strings.Contains(b.text, "func publishOnce") })
	require.NotEqual(t, -1, i)
	source, err := os.ReadFile("internal/test/docs/repository/docs_topics_test.go")
	require.NoError(t, err)
	require.Contains(t, string(source), blocks[i].text)

	r := harness.NewRig(t)
	r.Exec(failFirstEnd)
	worker := r.Worker(&rebase.WorkerOptions{Concurrency: 1}) // the subscribers share a map
	registerPublisher(r.Pool, r.Q, worker)
	received := map[string][]int{}
	for _, task := range []rebase.Task[Order]{"invoice", "reserve"} {
		OrderPaid.Subscribe(worker, task)
		task.Handle(worker, func(_ context.Context, job *rebase.Job, order Order) error {
			received[job.Task] = append(received[job.Task], order.Number)
			return nil
		}, nil)
	}
	report := func(eventID string, number int) {
		require.NoError(t, pgx.BeginFunc(t.Context(), r.Pool, func(tx pgx.Tx) error {
			return publishOnce(t.Context(), r.Q, tx, eventID, Order{number})
		}))
	}
	requireReceived := func(numbers ...int) {
		t.Helper()
		_, err := worker.RunOnce(t.Context())
		require.NoError(t, err)
		require.Zero(t, r.Count("status <> 'succeeded'"))
		require.Equal(t, map[string][]int{"invoice": numbers, "reserve": numbers}, received)
	}

	report("first", 7)
	report("first", 7) // while its job waits
	requireReceived(7)
	require.Equal(t, 1, r.Count("task = 'publish-order-paid' and attempts = 2"))

	report("first", 7) // after all jobs have ended
	requireReceived(7)
	report("second", 8)
	requireReceived(7, 8)
}
