package rebasetest_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/stdlib"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/rebasetest"
)

const (
	order     rebase.Workflow[time.Duration, string] = "order"
	ship      rebase.Workflow[time.Duration, string] = "ship"
	withdrawn rebase.Signal[string]                  = "withdrawn"
)

// shop returns a worker whose orders wait a week for their shipment. A shipment fails once, and then needs the time in
// its payload. If that is zero, it waits for a signal instead.
func (b *bench) shop() *rebase.Worker {
	w := rebase.NewWorker(b.queue, nil)
	order.Handle(w, func(ctx context.Context, job *rebase.Job, takes time.Duration) (string, error) {
		shipment, err := ship.Start(ctx, job, "ship", takes, nil)
		if err != nil {
			return "", err
		}
		timeout := 7 * 24 * time.Hour
		if takes == 0 {
			timeout = 0
		}
		var reason string
		first, err := job.Select(ctx, "outcome", timeout, withdrawn.Into(&reason), shipment)
		switch {
		case err != nil || first == nil:
			return "late", err
		case first == withdrawn:
			return reason, nil
		}
		parcel, _, err := shipment.Await(ctx, job)
		return parcel, err
	}, nil)
	ship.Handle(w, func(ctx context.Context, job *rebase.Job, takes time.Duration) (string, error) {
		if job.Runs == 1 {
			return "", errors.New("the carrier is down")
		}
		if takes == 0 {
			_, _, err := approved.Await(ctx, job, 0)
			return "", err
		}
		return "parcel", job.Sleep(ctx, "on its way", takes)
	}, nil)
	return w
}

func (b *bench) order(takes time.Duration) int64 {
	done, err := order.Task().EnqueueTx(b.Context(), b.queue, b.tx, takes, nil)
	require.NoError(b, err)
	return done.ID
}

func (b *bench) finish(w *rebase.Worker, id int64) string {
	result, err := order.Result(rebasetest.Finish(b, b.tx, w, order.Task(), id))
	require.NoError(b, err)
	return result
}

func TestFinishRunsAFamilyAndSkipsTimeInItsOrder(t *testing.T) {
	t.Parallel()
	for _, driver := range []string{"pgx", "database/sql"} {
		t.Run(driver, func(t *testing.T) {
			t.Parallel()
			b := newBench(t)
			if driver != "pgx" {
				db := stdlib.OpenDBFromPool(b.pool)
				defer db.Close()
				tx, err := db.BeginTx(t.Context(), nil)
				require.NoError(t, err)
				defer tx.Rollback()
				b.tx = rebase.SQL(tx)
			}
			w := b.shop()
			require.Equal(t, "parcel", b.finish(w, b.order(6*24*time.Hour)))
			require.Equal(t, "late", b.finish(w, b.order(8*24*time.Hour)))

			id := b.order(0)
			require.Regexp(t, fmt.Sprintf(`(?s)job %d cannot end.*task "order":.*waits for signal "withdrawn" or child %d.*task "ship":.*waits for "approved"`, id, id+1),
				b.failure(func(t rebasetest.TB) { rebasetest.Finish(t, b.tx, w, order.Task(), id) }))
		})
	}
}

func TestWorkAllLetsNoTimePass(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	w := b.shop()
	id := b.order(time.Hour)
	rebasetest.WorkAll(t, b.tx, w)
	require.Equal(t, 1, rebasetest.RequireEnqueued(t, b.tx, ship.Task()).Attempts)
	require.NoError(t, withdrawn.SendTx(t.Context(), b.queue, b.tx, id, "not needed"))
	require.Equal(t, "not needed", b.finish(w, id))
}

func TestAChildThatHasEndedBeforeAdvanceStillPrecedesTheDeadline(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	w := b.shop()
	id := b.order(-1)
	rebasetest.WorkAll(t, b.tx, w)
	rebasetest.WorkJob(t, b.tx, w, rebasetest.RequireEnqueued(t, b.tx, ship.Task()))
	rebasetest.Advance(t, b.tx, 30*24*time.Hour)
	require.Equal(t, "parcel", b.finish(w, id))
}

func TestFinishNamesAChildWithoutAHandler(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	w := rebase.NewWorker(b.queue, nil)
	order.Handle(w, func(ctx context.Context, job *rebase.Job, takes time.Duration) (string, error) {
		return ship.Call(ctx, job, "ship", takes, nil)
	}, nil)
	id := b.order(0)
	require.Contains(t, b.failure(func(t rebasetest.TB) { rebasetest.Finish(t, b.tx, w, order.Task(), id) }),
		`task "ship", for which the worker has no handler`)
	require.Contains(t, b.failure(func(t rebasetest.TB) { rebasetest.Finish(t, b.tx, w, ship.Task(), id) }), "sees no job")
}
