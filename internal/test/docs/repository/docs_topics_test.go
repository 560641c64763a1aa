package repository_test

// These tests run the recipes of docs/guides/topics.md.

import (
	"cmp"
	"context"
	"errors"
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
	"github.com/rebasejobs/rebase/internal/test/pgtest"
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

// requireRecipe requires that this file contains the guide's block with the function.
func requireRecipe(t *testing.T, function string) {
	const guide = "docs/guides/topics.md"
	blocks, _ := split(guide, documents(t)[guide])
	i := slices.IndexFunc(blocks, func(b block) bool { return strings.Contains(b.text, "func "+function) })
	require.NotEqual(t, -1, i)
	source, err := os.ReadFile("internal/test/docs/repository/docs_topics_test.go")
	require.NoError(t, err)
	require.Contains(t, string(source), blocks[i].text)
}

func TestTheDocumentedPublisherGivesEachSubscriberARepeatedEventOnce(t *testing.T) {
	pgtest.InCheck(t)
	inRoot(t)
	t.Parallel()
	requireRecipe(t, "publishOnce")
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

const (
	Checkout rebase.Task[Order] = "checkout"
	Release  rebase.Task[Order] = "release"
)

func registerCheckout(pool *pgxpool.Pool, worker *rebase.Worker, charge func(context.Context) (string, error)) {
	Checkout.Handle(worker, func(ctx context.Context, job *rebase.Job, order Order) error {
		// This is not a step, so a job that runs again after the release reserves again.
		if _, err := pool.Exec(ctx, `insert into reservations values ($1) on conflict do nothing`, order.Number); err != nil {
			return err
		}
		if _, err := rebase.Step(ctx, job, "charge", charge); err != nil {
			return err
		}
		return pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
			const ship = `with r as (delete from reservations where number = $1 returning number) insert into shipments select * from r`
			if tag, err := tx.Exec(ctx, ship, order.Number); err != nil || tag.RowsAffected() == 0 {
				return cmp.Or(err, errors.New("the reservation was just released"))
			}
			return job.CompleteTx(ctx, tx)
		})
	}, nil)

	Checkout.Failed().Subscribe(worker, Release)
	Release.Handle(worker, func(ctx context.Context, job *rebase.Job, order Order) error {
		_, err := pool.Exec(ctx, `delete from reservations where number = $1`, order.Number)
		return err
	}, nil)
}

func TestARedriveOfTheDocumentedCheckoutShipsOnlyReservedStock(t *testing.T) {
	inRoot(t)
	t.Parallel()
	requireRecipe(t, "registerCheckout")
	for name, lateRelease := range map[string]bool{"after the release": false, "during the release": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := harness.NewRig(t)
			r.Exec(`create table reservations (number int primary key); create table shipments (number int primary key)`)
			reserved := func() int { return harness.Ask[int](r, `select count(*)::int from reservations`) }
			worker := r.Worker(&rebase.WorkerOptions{Concurrency: 1, Backoff: harness.At(0)})
			calls := 0
			registerCheckout(r.Pool, worker, func(ctx context.Context) (string, error) {
				calls++
				if calls == 1 {
					return "", rebase.Permanent(errors.New("the provider is down"))
				}
				if reserved() == 0 {
					return "", rebase.Permanent(errors.New("the order has no stock"))
				}
				if lateRelease {
					r.Exec(`delete from reservations`)
				}
				return "receipt", nil
			})
			id := harness.One(t)(Checkout.Enqueue(t.Context(), r.Q, Order{7}, nil))
			r.Start(worker)
			r.Until(func() bool { return r.Count(`task = 'release' and status = 'succeeded'`) == 1 }, "the stock is released")
			require.Zero(t, reserved())

			_, err := r.Q.Redrive(t.Context(), rebase.Filter{}, 0)
			require.NoError(t, err)
			job := r.Ends(id, rebase.StatusSucceeded)
			require.Equal(t, lateRelease, job.Attempts == 2)
			require.Equal(t, 2, calls)
			require.Equal(t, []int{7}, harness.List[int](r, `select number from shipments`))
			require.Zero(t, reserved())
		})
	}
}
