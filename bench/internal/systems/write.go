package systems

// An application that inserts a row of its own, and enqueues the row's job atomically.

import (
	"context"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/vgarvardt/gue/v5/adapter/pgxv5"

	"github.com/rebasejobs/rebase"
)

// CreateOrdersSQL creates the table of a Writer.
const CreateOrdersSQL = `create table orders (id bigint generated always as identity primary key, customer text not null)`

const (
	orderSQL = `insert into orders (customer) values ($1)`
	customer = "ada@example.org"
)

// A Writer stores an order and its job. All Queues implement it.
type Writer interface {
	// WriteInTx uses a transaction, and the system's ordinary call for it.
	WriteInTx(ctx context.Context) error
}

// A BatchWriter can also store both with one pgx.Batch.
type BatchWriter interface {
	WriteInBatch(ctx context.Context) error
}

func writeInTx(ctx context.Context, pool *pgxpool.Pool, enqueue func(pgx.Tx) error) error {
	return pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
		if _, err := tx.Exec(ctx, orderSQL, customer); err != nil {
			return err
		}
		return enqueue(tx)
	})
}

func (c *rebaseClient) WriteInTx(ctx context.Context) error {
	return writeInTx(ctx, c.pool, func(tx pgx.Tx) error {
		_, err := c.queue.EnqueueTx(ctx, tx, task, args{}, nil)
		return err
	})
}

func (c *rebaseClient) WriteInBatch(ctx context.Context) error {
	batch := new(pgx.Batch)
	batch.Queue(orderSQL, customer)
	if _, err := c.queue.EnqueueInBatch(ctx, batch, rebase.Item{Task: task, Payload: args{}}); err != nil {
		return err
	}
	return c.pool.SendBatch(ctx, batch).Close()
}

func (c *riverClient) WriteInTx(ctx context.Context) error {
	return writeInTx(ctx, c.pool, func(tx pgx.Tx) error {
		_, err := c.inserter.InsertTx(ctx, tx, args{}, nil)
		return err
	})
}

func (c *gueClient) WriteInTx(ctx context.Context) error {
	job, err := gueJob(args{})
	if err != nil {
		return err
	}
	return writeInTx(ctx, c.pool, func(tx pgx.Tx) error { return c.queue.EnqueueTx(ctx, job, pgxv5.NewTx(tx)) })
}
