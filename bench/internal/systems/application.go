package systems

// An application that shares its pool with a queue.

import (
	"context"

	"github.com/jackc/pgx/v5"
	"github.com/vgarvardt/gue/v5/adapter/pgxv5"
)

// An Application uses the pool of a Client. All Queues implement it.
type Application interface {
	// EnqueueTx begins a transaction, enqueues one job in it, and commits.
	EnqueueTx(ctx context.Context) error
	// Query runs the shortest query.
	Query(ctx context.Context) error
}

func (c *rebaseClient) EnqueueTx(ctx context.Context) error {
	return pgx.BeginFunc(ctx, c.pool, func(tx pgx.Tx) error {
		_, err := c.queue.EnqueueTx(ctx, tx, task, args{}, nil)
		return err
	})
}

func (c *riverClient) EnqueueTx(ctx context.Context) error {
	return pgx.BeginFunc(ctx, c.pool, func(tx pgx.Tx) error {
		_, err := c.inserter.InsertTx(ctx, tx, args{}, nil)
		return err
	})
}

func (c *gueClient) EnqueueTx(ctx context.Context) error {
	job, err := gueJob(args{})
	if err != nil {
		return err
	}
	return pgx.BeginFunc(ctx, c.pool, func(tx pgx.Tx) error { return c.queue.EnqueueTx(ctx, job, pgxv5.NewTx(tx)) })
}

const shortestSQL = `select 1`

func (c *rebaseClient) Query(ctx context.Context) error {
	return c.pool.QueryRow(ctx, shortestSQL).Scan(new(int))
}

func (c *riverClient) Query(ctx context.Context) error {
	return c.pool.QueryRow(ctx, shortestSQL).Scan(new(int))
}

func (c *gueClient) Query(ctx context.Context) error {
	return c.pool.QueryRow(ctx, shortestSQL).Scan(new(int))
}
