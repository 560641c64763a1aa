package behaviour_test

// These tests cover the operations of operators on single jobs and on tasks. Rows of every
// state are made by SQL, so that no worker's timing is in the way; where a running handler
// matters a worker runs.

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

var finished = []rebase.Status{rebase.StatusSucceeded, rebase.StatusFailed, rebase.StatusCancelled}

// requireStateError requires the error to name the job, its state and the operation.
func requireStateError(t *testing.T, err error, id int64, status rebase.Status, operation string) {
	t.Helper()
	state, ok := errors.AsType[*rebase.StateError](err)
	require.True(t, ok, "%v", err)
	require.Equal(t, rebase.StateError{ID: id, Status: status, Operation: operation}, *state)
	require.Contains(t, err.Error(), operation)
	require.Contains(t, err.Error(), string(status))
}

// Job reads every column; an unknown id is ErrNotFound, for every operation.
func TestOneJobIsReadWithAllItsColumns(t *testing.T) {
	t.Parallel()
	d := harness.NewRig(t)
	id := d.Offer("t", &rebase.EnqueueOptions{IdempotencyKey: "k", Lane: "l", MaxAttempts: 4, Meta: map[string]string{"a": "b"}}).ID
	d.Claimed(id)
	job, err := d.Q.Job(t.Context(), id)
	require.NoError(t, err)
	require.Equal(t, []any{"t", "l", "k", `{"n": 1}`, rebase.StatusRunning, "w", 1, 4, 1, 1000 + id},
		[]any{job.Task, job.Lane, job.IdempotencyKey, string(job.Payload), job.Status, job.LockedBy, job.Attempts, job.MaxAttempts, job.Runs, job.Fence})
	require.NotNil(t, job.LockedUntil)
	require.NotNil(t, job.StartedAt)
	require.Nil(t, job.FinishedAt)
	d.Ended(id, rebase.StatusFailed)
	job, err = d.Q.Job(t.Context(), id)
	require.NoError(t, err)
	require.Nil(t, job.LockedUntil)
	require.NotNil(t, job.FinishedAt)
	require.Equal(t, "because", job.LastError)
	require.Equal(t, "failed", job.History[0].Outcome)
	require.True(t, harness.Ask[bool](d, `select run_at = $2 and created_at = $3 and updated_at = $4 from rebase.jobs where id = $1`,
		id, job.RunAt, job.CreatedAt, job.UpdatedAt))

	for operation, do := range map[string]func() error{
		"job":    func() error { _, err := d.Q.Job(t.Context(), 404); return err },
		"cancel": func() error { return d.Q.Cancel(t.Context(), 404, "x") },
		"retry":  func() error { return d.Q.Retry(t.Context(), 404) },
		"delete": func() error { return d.Q.Delete(t.Context(), 404) },
		"cancel in a transaction": func() error {
			return pgx.BeginFunc(t.Context(), d.Pool, func(tx pgx.Tx) error { return d.Q.CancelTx(t.Context(), tx, 404, "") })
		},
	} {
		require.ErrorIs(t, do(), rebase.ErrNotFound, operation)
		require.ErrorContains(t, do(), "404", operation)
	}
}

// Cancel ends a pending and a running row immediately, with its reason; a cancelled one stays
// as it is, one that has ended otherwise is refused.
func TestCancelEndsWhatHasNotEnded(t *testing.T) {
	t.Parallel()
	d := harness.NewRig(t)
	for _, running := range []bool{false, true} {
		id := d.Offer("t", harness.Keyed("k")).ID
		if running {
			d.Claimed(id)
		}
		require.NoError(t, d.Q.Cancel(t.Context(), id, "the order was withdrawn\x00"))
		require.True(t, harness.Ask[bool](d, `select status = 'cancelled' and fence = 0 and finished_at is not null and locked_until is null
			and last_error = 'the order was withdrawn␀' and history -> -1 ->> 'outcome' = 'cancelled' and jsonb_array_length(history) = 1
			from rebase.jobs where id = $1`, id))
		before := harness.Ask[string](d, `select j::text from rebase.jobs j where id = $1`, id)
		require.NoError(t, d.Q.Cancel(t.Context(), id, "again"), "cancelling twice is cancelling once")
		require.Equal(t, before, harness.Ask[string](d, `select j::text from rebase.jobs j where id = $1`, id))
		require.False(t, d.Offer("t", harness.Keyed("k")).Duplicate, "the key is free again")
		d.Exec(`update rebase.jobs set status = 'succeeded', finished_at = now() where finished_at is null`)
	}
	for _, status := range []rebase.Status{rebase.StatusSucceeded, rebase.StatusFailed} {
		id := d.Offer("t", nil).ID
		d.Ended(id, status)
		requireStateError(t, d.Q.Cancel(t.Context(), id, ""), id, status, "cancel")
		require.Equal(t, status, d.Status(id))
	}
	long := d.Offer("t", nil).ID
	require.NoError(t, d.Q.Cancel(t.Context(), long, strings.Repeat("ä", 10_000)))
	require.True(t, harness.Ask[bool](d, `select char_length(last_error) = 4000 and char_length(history -> 0 ->> 'error') = 500 from rebase.jobs where id = $1`, long))
}

// CancelTx is part of the caller's transaction.
func TestCancelTxFollowsTheCallersTransaction(t *testing.T) {
	t.Parallel()
	for _, commit := range []bool{true, false} {
		d := harness.NewRig(t)
		id := d.Offer("t", nil).ID
		dead := d.Offer("t", nil).ID
		d.Ended(dead, rebase.StatusFailed)
		tx := d.Begin(pgx.TxOptions{})
		require.NoError(t, d.Q.CancelTx(t.Context(), tx, id, "why"))
		requireStateError(t, d.Q.CancelTx(t.Context(), tx, dead, ""), dead, rebase.StatusFailed, "cancel")
		require.Equal(t, rebase.StatusPending, d.Status(id), "not before the commit")
		err := d.Q.Cancel(t.Context(), id, "")
		harness.RequireState(t, err, "55P03") // waits for the row no longer than a second
		require.ErrorContains(t, err, "another transaction has a lock on it, try again: ")
		want := rebase.StatusPending
		if commit {
			want = rebase.StatusCancelled
			require.NoError(t, tx.Commit(t.Context()))
		} else {
			require.NoError(t, tx.Rollback(t.Context()))
		}
		require.Equal(t, want, d.Status(id))
	}
}

// A running job's handler ends with the cause ErrCancelled, and what it returns
// changes nothing. In this process there is no need for a NOTIFY.
func TestCancelEndsTheHandlersContext(t *testing.T) {
	t.Parallel()
	d := harness.NewRig(t)
	d.Offer("t", nil)
	var cause error
	require.Equal(t, 1, d.Drain(map[string]rebase.Handler{"t": func(ctx context.Context, job *rebase.Job) error {
		require.NoError(t, d.Q.Cancel(ctx, job.ID, "enough"))
		<-ctx.Done()
		cause = context.Cause(ctx)
		return nil
	}}))
	require.ErrorIs(t, cause, rebase.ErrCancelled)
	require.True(t, harness.Ask[bool](d, `select status = 'cancelled' and last_error = 'enough' from rebase.jobs`))
}

// Cancelling a running job notifies its worker by a NOTIFY without checking the gate; a pending
// one needs none.
func TestCancelOfARunningJobNotifies(t *testing.T) {
	t.Parallel()
	d := harness.NewRig(t)
	conn := d.Listen()
	pending, running, inTx := d.Offer("t", nil).ID, d.Offer("t", nil).ID, d.Offer("t", nil).ID
	d.Claimed(running)
	d.Claimed(inTx)
	require.NoError(t, d.Q.Cancel(t.Context(), pending, ""))
	require.NoError(t, d.Q.Cancel(t.Context(), running, ""))
	require.NoError(t, pgx.BeginFunc(t.Context(), d.Pool, func(tx pgx.Tx) error { return d.Q.CancelTx(t.Context(), tx, inTx, "") }))
	require.Equal(t, []string{"c:" + harness.Itoa(running), "c:" + harness.Itoa(inTx)}, d.Heard(conn))
}

// Retry begins again under the same id; runs and history stay.
func TestRetryBeginsAnewUnderTheSameID(t *testing.T) {
	t.Parallel()
	d := harness.NewRig(t)
	for _, status := range finished {
		id := d.Offer("t", harness.Keyed("k")).ID
		d.Ended(id, status)
		d.Exec(`update rebase.jobs set crashes = 2, setbacks = 3, run_at = now() + interval '1 day' where id = $1`, id)
		require.NoError(t, d.Q.Retry(t.Context(), id))
		require.True(t, harness.Ask[bool](d, `select status = 'pending' and attempts = 0 and crashes = 0 and setbacks = 0 and runs = 2 and fence = 0
			and run_at <= now() and finished_at is null and locked_until is null and jsonb_array_length(history) = 1 from rebase.jobs where id = $1`, id))
		requireStateError(t, d.Q.Retry(t.Context(), id), id, rebase.StatusPending, "retry")
		require.Equal(t, 1, d.Drain(map[string]rebase.Handler{"t": func(_ context.Context, job *rebase.Job) error {
			require.Equal(t, []any{id, 1, 3}, []any{job.ID, job.Attempts, job.Runs})
			return nil
		}}))
	}
	running := d.Offer("t", nil).ID
	d.Claimed(running)
	requireStateError(t, d.Q.Retry(t.Context(), running), running, rebase.StatusRunning, "retry")
}

// A retry whose key a newer job has taken is a typed error that names that job, and a
// redrive passes it by and goes on.
func TestARetryWhoseKeyIsTakenIsATypedError(t *testing.T) {
	t.Parallel()
	d := harness.NewRig(t)
	for _, running := range []bool{false, true} {
		old := d.Offer("t", harness.Keyed("k")).ID
		d.Ended(old, rebase.StatusFailed)
		before, after := d.Offer("t", nil).ID, d.Offer("t", harness.Keyed("another")).ID
		d.Ended(before, rebase.StatusFailed)
		d.Ended(after, rebase.StatusFailed)
		holder := d.Offer("t", harness.Keyed("k")).ID
		if running {
			d.Claimed(holder)
		}
		err := d.Q.Retry(t.Context(), old)
		taken, ok := errors.AsType[*rebase.KeyTakenError](err)
		require.True(t, ok, "%v", err)
		require.Equal(t, holder, taken.ID)
		require.Equal(t, rebase.StatusFailed, d.Status(old))
		n, err := d.Q.Redrive(t.Context(), rebase.Filter{}, 0)
		require.NoError(t, err)
		require.Equal(t, 2, n)
		require.Equal(t, rebase.StatusFailed, d.Status(old))
		require.Equal(t, rebase.StatusPending, d.Status(before))
		require.Equal(t, rebase.StatusPending, d.Status(after))
		d.Exec(`update rebase.jobs set status = 'cancelled', fence = 0, finished_at = now() where finished_at is null`)
		require.NoError(t, d.Q.Retry(t.Context(), old), "the key is free")
		d.Exec(`truncate rebase.jobs, rebase.claims`)
	}
}

// Two dead letters with one key: a redrive takes one of them.
func TestARedriveOfTwoWithOneKeyTakesOne(t *testing.T) {
	t.Parallel()
	d := harness.NewRig(t)
	for range 2 {
		d.Ended(d.Offer("t", harness.Keyed("k")).ID, rebase.StatusFailed)
	}
	n, err := d.Q.Redrive(t.Context(), rebase.Filter{Task: "t"}, 0)
	require.NoError(t, err)
	require.Equal(t, 1, n)
	require.Equal(t, 1, harness.Ask[int](d, `select count(*) from rebase.jobs where status = 'pending'`))
}

// The reaper takes back a job with a key, on its last attempt and before; the key
// follows the job.
func TestAReapedJobKeepsOrFreesItsKey(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	for _, last := range []bool{false, true} {
		d := harness.NewRig(t)
		id := d.Offer("t", &rebase.EnqueueOptions{IdempotencyKey: "k", MaxAttempts: 2}).ID
		d.Claimed(id)
		if last {
			d.Exec(`update rebase.jobs set attempts = 2`)
		}
		d.Exec(`update rebase.jobs set locked_until = now() - interval '1 s'`)
		d.Exec(`update rebase.claims set locked_until = now() - interval '1 s', lease = '1 s'`)
		d.Drain(map[string]rebase.Handler{"other": func(context.Context, *rebase.Job) error { return nil }})
		if last {
			require.Equal(t, rebase.StatusFailed, d.Status(id))
		} else {
			require.Equal(t, rebase.StatusPending, d.Status(id))
		}
		require.Equal(t, !last, d.Offer("t", harness.Keyed("k")).Duplicate)
	}
}

// Delete removes what is not running.
func TestDeleteRemovesWhatIsNotRunning(t *testing.T) {
	t.Parallel()
	d := harness.NewRig(t)
	for _, status := range append([]rebase.Status{rebase.StatusPending}, finished...) {
		id := d.Offer("t", nil).ID
		if status != rebase.StatusPending {
			d.Ended(id, status)
		}
		require.NoError(t, d.Q.Delete(t.Context(), id))
		require.Zero(t, d.Jobs())
		require.ErrorIs(t, d.Q.Delete(t.Context(), id), rebase.ErrNotFound)
	}
	id := d.Offer("t", nil).ID
	d.Claimed(id)
	requireStateError(t, d.Q.Delete(t.Context(), id), id, rebase.StatusRunning, "delete")
	require.Equal(t, 1, d.Jobs())
}

// A paused task is claimed nowhere until it is resumed; enqueues continue, and so do other
// tasks.
func TestAPausedTaskWaitsUntilItIsResumed(t *testing.T) {
	t.Parallel()
	d := harness.NewRig(t)
	nothing := func(context.Context, *rebase.Job) error { return nil }
	handlers := map[string]rebase.Handler{"t": nothing, "u": nothing}
	require.NoError(t, d.Q.PauseTask(t.Context(), "t"))
	require.NoError(t, d.Q.PauseTask(t.Context(), "t"), "pausing twice is pausing once")
	id := d.Offer("t", nil).ID
	d.Offer("t", &rebase.EnqueueOptions{Lane: "l"})
	d.Offer("u", nil)
	require.Equal(t, 1, d.Drain(handlers))
	require.Equal(t, rebase.StatusPending, d.Status(id))
	require.Zero(t, harness.Ask[int](d, `select sum(attempts + runs) from rebase.jobs where task = 't'`))
	require.NoError(t, d.Q.ResumeTask(t.Context(), "t"))
	require.NoError(t, d.Q.ResumeTask(t.Context(), "t"))
	require.Equal(t, 2, d.Drain(handlers))
	for _, bad := range []string{"", "a\x00b", "\xff", strings.Repeat("x", 256)} {
		refused, ok := errors.AsType[*rebase.PayloadError](d.Q.PauseTask(t.Context(), bad))
		require.True(t, ok)
		require.Equal(t, "task", refused.Field)
		err := d.Q.ResumeTask(t.Context(), bad)
		_, fromServer := errors.AsType[*pgconn.PgError](err)
		require.False(t, fromServer, "resume of %q: %v", bad, err)
	}
}

// A lock that another session holds for a moment, longer than one try waits, is not an error.
func TestAnOperationOutlastsAShortLock(t *testing.T) {
	t.Parallel()
	d := harness.NewRig(t)
	id := d.Offer("t", nil).ID
	tx := d.Begin(pgx.TxOptions{})
	_, err := tx.Exec(t.Context(), "select from rebase.jobs where id = $1 for update", id)
	require.NoError(t, err)
	tries := 0
	traced := d.TracingRounds(func(_ *pgx.Conn, round []*pgx.QueuedQuery) {
		if strings.Contains(round[2].SQL, ".cancel(") {
			if tries++; tries == 2 {
				require.NoError(t, tx.Rollback(t.Context()))
			}
		}
	})
	require.NoError(t, traced.Q.Cancel(t.Context(), id, "why"))
	require.Equal(t, 2, tries)
	require.Equal(t, rebase.StatusCancelled, d.Status(id))
}

// An operation that has waited for a change of the row works on what the change left. It read
// the version of its snapshot once, found it gone, and reported an untrue state.
func TestAnOperationWorksOnTheRowThatItHasWaitedFor(t *testing.T) {
	pgtest.InRaceCheck(t)
	t.Parallel()
	for operation, do := range map[string]func(*harness.Rig, int64) error{
		"retry":  func(d *harness.Rig, id int64) error { return d.Q.Retry(d.T.Context(), id) },
		"delete": func(d *harness.Rig, id int64) error { return d.Q.Delete(d.T.Context(), id) },
		"cancel": func(d *harness.Rig, id int64) error { return d.Q.Cancel(d.T.Context(), id, "") },
	} {
		for _, change := range []string{
			`update rebase.jobs set meta = '{"seen": "yes"}' where id = $1`,
			`update rebase.jobs set status = 'cancelled', dead = false, fence = 0, finished_at = now(), locked_until = null where id = $1`,
		} {
			t.Run(operation, func(t *testing.T) {
				t.Parallel()
				d := harness.NewRig(t)
				id := d.Offer("t", nil).ID
				if operation != "cancel" {
					d.Ended(id, rebase.StatusFailed)
				}
				tx := d.Begin(pgx.TxOptions{})
				_, err := tx.Exec(t.Context(), change, id)
				require.NoError(t, err)
				done := make(chan error, 1)
				go func() {
					err := do(d, id)
					for pg.IsLockTimeout(err) { // the commit was more than a second late
						err = do(d, id)
					}
					done <- err
				}()
				d.LockWaits(1)
				require.NoError(t, tx.Commit(t.Context()))
				require.NoError(t, harness.Await(t, done))
				require.Equal(t, operation == "delete", d.Jobs() == 0)
				require.Equal(t, operation == "retry", harness.Ask[int](d, `select count(*) from rebase.jobs where status = 'pending'`) == 1)
			})
		}
	}
}
