package patterns_test

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/rebasejobs/rebase"
)

const SendDigest rebase.Task[int64] = "send-digest" // the payload is the id of the row

type DigestPlan struct {
	ID                   int64
	Customer, Cron, Zone string
	EndsAt               *time.Time
}

// saveDigest stores a row, and creates or changes its schedule in the same transaction.
func saveDigest(ctx context.Context, queue *rebase.Queue, tx pgx.Tx, d DigestPlan) error {
	_, err := tx.Exec(ctx, `insert into digests (id, customer, ends_at) values ($1, $2, $3)
		on conflict (id) do update set ends_at = excluded.ends_at`, d.ID, d.Customer, d.EndsAt)
	if err != nil {
		return err
	}
	return queue.SetScheduleTx(ctx, tx, rebase.Schedule{
		ID:      fmt.Sprint("digest-", d.ID),
		Cron:    d.Cron,
		Zone:    d.Zone,
		Window:  30 * time.Minute,
		Task:    "send-digest",
		Payload: d.ID,
		Meta:    map[string]string{"tenant": d.Customer},
	})
}

// isWanted reports whether the digest exists and has not ended. Otherwise it deletes the digest's schedule.
func isWanted(ctx context.Context, queue *rebase.Queue, pool *pgxpool.Pool, job *rebase.Job, id int64) (wanted bool, err error) {
	const query = `select exists (select from digests where id = $1 and (ends_at is null or ends_at > $2))`
	tx, err := pool.BeginTx(ctx, pgx.TxOptions{IsoLevel: pgx.ReadCommitted})
	if err != nil {
		return false, err
	}
	defer tx.Rollback(ctx)
	if err := tx.QueryRow(ctx, query, id, job.CreatedAt).Scan(&wanted); err != nil || wanted {
		return wanted, err
	}
	if err := queue.DeleteScheduleTx(ctx, tx, fmt.Sprint("digest-", id)); err != nil && !errors.Is(err, rebase.ErrNotFound) {
		return false, err
	}
	// The customer may have saved the digest again. The rollback then keeps its schedule.
	if err := tx.QueryRow(ctx, query, id, job.CreatedAt).Scan(&wanted); err != nil || wanted {
		return wanted, err
	}
	return false, tx.Commit(ctx)
}

// Each row of the table digests has a schedule. A schedule has no end date, and a cascade that deletes the row does not
// delete it. So the handler checks the row, and removes the schedule when it next fires.
func Example_scheduleForEachCustomer() {
	var pool *pgxpool.Pool // your pool
	queue := rebase.New(pool, nil)
	worker := rebase.NewWorker(queue, nil)
	SendDigest.Handle(worker, func(ctx context.Context, job *rebase.Job, id int64) error {
		wanted, err := isWanted(ctx, queue, pool, job, id)
		if err != nil || !wanted {
			return err
		}
		fmt.Println("sending digest", id)
		return nil
	}, nil)
}
