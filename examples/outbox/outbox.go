package main

// One transaction writes an order and enqueues the jobs that publish its events. Each event has a random
// id, which becomes the id of its message. Each order has a sequence, so its events are published in order.

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/rebasejobs/rebase"
)

// An Order is the subject of an event.
type Order struct {
	ID    int64 `json:"id"`
	Cents int   `json:"cents"`
}

// An Event is the payload of a job. Its id is random, because the job's id can repeat after a failover, and the
// stream would then drop the new event.
type Event struct {
	EventID string `json:"event_id"`
	Order
}

// These are the tasks, and also the subjects of the messages.
const (
	OrderPlaced rebase.Task[Event] = "orders.placed"
	OrderPaid   rebase.Task[Event] = "orders.paid"
)

// The attempts must outlast an outage of the broker. With this backoff, they last for more than 13 hours.
const maxAttempts = 1000

var backoff = rebase.Exponential(time.Second, 2, time.Minute)

// The stream drops a message if it has stored one with the same id within this window. A job that
// runs again later publishes its event twice. NATS's default of two minutes is too short: with the
// default visibility timeout, the jobs of a lost machine run again after five minutes, or later if
// no publisher is running.
const duplicateWindow = 24 * time.Hour

var stream = jetstream.StreamConfig{
	Name:       "ORDERS",
	Subjects:   []string{"orders.>"},
	Duplicates: duplicateWindow,
}

// connect returns a connection that waits for the broker, at the start and later. By default, it
// would be closed after 60 attempts to reconnect, and no job of the process could publish again.
func connect(url string) (*nats.Conn, error) {
	return nats.Connect(url, nats.RetryOnFailedConnect(true), nats.MaxReconnects(-1))
}

// publish is the handler of all events.
func publish(js jetstream.JetStream) rebase.Handler {
	return func(ctx context.Context, job *rebase.Job) error {
		var event Event
		if err := json.Unmarshal(job.Payload, &event); err != nil {
			return rebase.Permanent(err)
		}
		_, err := js.Publish(ctx, job.Task, job.Payload, jetstream.WithMsgID(event.EventID))
		return err // nil means that the stream has stored the message, now or earlier
	}
}

const schema = `
create schema if not exists rebase_outbox;
create table if not exists rebase_outbox.orders (id bigint generated always as identity primary key, cents int not null)`

type shop struct {
	pool  *pgxpool.Pool
	queue *rebase.Queue
}

func (s *shop) migrate(ctx context.Context) error {
	if err := s.queue.Migrate(ctx); err != nil {
		return err
	}
	_, err := s.pool.Exec(ctx, schema)
	return err
}

var errDeclined = errors.New("the card was declined")

type placed struct{ order, job int64 }

// place writes an order and enqueues its events in one transaction, which is rolled back if the
// payment fails.
func (s *shop) place(ctx context.Context, cents int, paid bool) (p placed, err error) {
	err = pgx.BeginFunc(ctx, s.pool, func(tx pgx.Tx) error {
		err := tx.QueryRow(ctx, `insert into rebase_outbox.orders (cents) values ($1) returning id`, cents).Scan(&p.order)
		if err != nil {
			return err
		}
		order, opts := Order{p.order, cents}, &rebase.EnqueueOptions{MaxAttempts: maxAttempts, Sequence: fmt.Sprint("order ", p.order)}
		job, err := OrderPlaced.EnqueueTx(ctx, s.queue, tx, Event{rand.Text(), order}, opts)
		if err != nil {
			return err
		}
		p.job = job.ID
		if !paid {
			return errDeclined
		}
		_, err = OrderPaid.EnqueueTx(ctx, s.queue, tx, Event{rand.Text(), order}, opts)
		return err
	})
	return p, err
}
