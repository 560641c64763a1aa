package patterns

// A status page shows the state of a booking, and finds its job by the booking's name. Both are in the application's own
// row, which outlives the job. Its primary key also lets a booking start only once, even if a release changes the task.
//
// Only the handler changes the state, so a dead letter or a cancelled job keeps its last one. Lookup therefore also
// returns the job's id: Queue.Job has the status, until retention deletes the job.

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/rebasejobs/rebase"
)

const (
	Booking   rebase.Task[string] = "booking" // the payload is the name
	Confirmed rebase.Signal[any]  = "confirmed"

	BookingsTable = `create table bookings (name text primary key, state text not null, job bigint)`
)

type Bookings struct {
	Pool  *pgxpool.Pool
	Queue *rebase.Queue
}

// Start does nothing if the booking exists.
func (b Bookings) Start(ctx context.Context, tx pgx.Tx, name string) error {
	tag, err := tx.Exec(ctx, `insert into bookings (name, state) values ($1, 'received') on conflict do nothing`, name)
	if err != nil || tag.RowsAffected() == 0 {
		return err
	}
	job, err := Booking.EnqueueTx(ctx, b.Queue, tx, name, &rebase.EnqueueOptions{IdempotencyKey: name})
	if err != nil {
		return err
	}
	_, err = tx.Exec(ctx, `update bookings set job = $2 where name = $1`, name, job.ID)
	return err
}

// Lookup returns the state for a status page, and the id for a signal or a cancellation.
func (b Bookings) Lookup(ctx context.Context, name string) (state string, job int64, err error) {
	err = b.Pool.QueryRow(ctx, `select state, job from bookings where name = $1`, name).Scan(&state, &job)
	return state, job, err
}

func (b Bookings) Handle(ctx context.Context, job *rebase.Job, name string) error {
	if err := setState(ctx, job, name, "reserved"); err != nil {
		return err
	}
	_, ok, err := Confirmed.Await(ctx, job, 24*time.Hour)
	if err != nil {
		return err
	}
	if !ok {
		return setState(ctx, job, name, "expired")
	}
	return setState(ctx, job, name, "confirmed")
}

// setState is a step, because each run would otherwise write the earlier states again. If a state can occur twice, add a
// number to the step's name.
func setState(ctx context.Context, job *rebase.Job, name, state string) error {
	_, err := rebase.StepTx(ctx, job, "become "+state, func(ctx context.Context, tx pgx.Tx) (any, error) {
		_, err := tx.Exec(ctx, `update bookings set state = $2 where name = $1`, name, state)
		return nil, err
	})
	return err
}
