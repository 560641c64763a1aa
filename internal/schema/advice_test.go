package schema_test

// These tests check the errors that a newcomer's first mistakes cause: each text explains what
// to do, or at least names the function that was called.

import (
	"context"
	"database/sql"
	"fmt"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/schema"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// The first call on a database without the schema returns an error that explains how to create
// it, whichever function is called.
func TestWithoutTheSchemaEachCallNamesMigrate(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	d := harness.NewRigOn(t, pgtest.Empty(t))
	ctx := t.Context()
	tx, err := d.Pool.Begin(ctx)
	require.NoError(t, err)
	_, enqueueTx := d.Q.EnqueueTx(ctx, tx, "t", nil, nil)
	require.NoError(t, tx.Rollback(ctx))
	tx, err = d.Pool.Begin(ctx)
	require.NoError(t, err)
	cancelTx := d.Q.CancelTx(ctx, tx, 1, "")
	require.NoError(t, tx.Rollback(ctx))
	db := stdlib.OpenDBFromPool(d.Pool)
	t.Cleanup(func() { require.NoError(t, db.Close()) })
	_, enqueue := d.Q.Enqueue(ctx, "t", nil, nil)
	_, job := d.Q.Job(ctx, 1)
	_, stats := d.Q.Stats(ctx)
	for call, err := range map[string]error{
		"Enqueue": enqueue, "EnqueueTx": enqueueTx, "EnqueueTx with SQL": enqueueSQL(ctx, d.Q, db), "Job": job, "Stats": stats,
		"PauseTask": d.Q.PauseTask(ctx, "t"), "FireSchedule": d.Q.FireSchedule(ctx, "s"), "Cancel": d.Q.Cancel(ctx, 1, ""), "CancelTx": cancelTx,
	} {
		require.ErrorContains(t, err, `the schema "rebase" is missing or too old: run `+"`rebase migrate`"+`, or call Queue.Migrate, or set Options.Schema if the queue is in another schema: `, call)
	}
}

// After a failover, the connections of a process that only enqueues can stay on the old server.
func TestInAReadOnlySessionEachEnqueueNamesTheParameterThatFindsThePrimary(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	d := harness.NewRigOn(t, pgtest.NewWith(t, func(c *pgxpool.Config) { c.ConnConfig.RuntimeParams["default_transaction_read_only"] = "on" }))
	ctx := t.Context()
	db := stdlib.OpenDBFromPool(d.Pool)
	t.Cleanup(func() { require.NoError(t, db.Close()) })
	_, enqueue := d.Q.Enqueue(ctx, "t", nil, nil)
	_, enqueueTx := d.Q.EnqueueTx(ctx, d.Begin(pgx.TxOptions{}), "t", nil, nil)
	for call, err := range map[string]error{"Enqueue": enqueue, "EnqueueTx": enqueueTx, "EnqueueTx with SQL": enqueueSQL(ctx, d.Q, db)} {
		require.ErrorContains(t, err, "(SQLSTATE 25006)", call)
		require.ErrorContains(t, err, "target_session_attrs=read-write", call)
	}
}

func enqueueSQL(ctx context.Context, q *rebase.Queue, db *sql.DB) error {
	tx, err := db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer tx.Rollback()
	_, err = q.EnqueueTx(ctx, rebase.SQL(tx), "t", nil, nil)
	return err
}

// If a role may not migrate, the error names the role that may. It names a version only if one
// was begun.
func TestMigrateTellsWhoMay(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	ctx := t.Context()
	empty := harness.NewRigOn(t, pgtest.Empty(t))
	err := as(empty, "").Q.Migrate(ctx)
	denied(t, err, "Migrate")
	require.ErrorContains(t, err, fmt.Sprintf("rebase: migrate: version %d: the role may not change the schema; migrate as its owner", schema.NewestVersion()))

	err = as(harness.NewRig(t), "").Q.Migrate(ctx)
	denied(t, err, "Migrate")
	require.ErrorContains(t, err, "rebase: migrate: the role can't read rebase.migrations; let the schema's owner migrate")

	require.NoError(t, as(harness.NewRig(t), "worker").Q.Migrate(ctx), "a role that may read the migrations finds nothing to do")
	closed := harness.NewRig(t).Another(nil)
	closed.Pool.Close()
	require.EqualError(t, closed.Q.Migrate(ctx), "rebase: migrate: closed pool")
}

// The error contains an index only for a batch, and a pause is not reported as an enqueue.
func TestARefusalNamesWhatWasCalled(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	d := harness.NewRig(t)
	ctx := t.Context()
	_, one := d.Q.Enqueue(ctx, "", nil, nil)
	_, many := d.Q.EnqueueMany(ctx, []rebase.Item{{Task: "t"}, {Task: ""}})
	for want, err := range map[string]error{
		`rebase: enqueue: task "": task: empty`:         one,
		`rebase: enqueue: item 1: task "": task: empty`: many,
		`rebase: pause: task "": task: empty`:           d.Q.PauseTask(ctx, ""),
		`rebase: resume: task "": task: empty`:          d.Q.ResumeTask(ctx, ""),
	} {
		require.EqualError(t, err, want)
	}
}

// RunOnce checks for unserved tasks before its own row is in the table.
func TestRunOnceDoesNotWarnOfItsOwnTasks(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	r.Enqueue("mine", nil)
	r.Enqueue("misspelt", nil)
	r.Exec("update rebase.jobs set run_at = now() - interval '1 minute'")
	require.Equal(t, 1, r.Once("mine", nil, harness.Succeed))
	require.Empty(t, r.Log.Matching("WARN", "task=mine"))
	require.Len(t, r.Log.Matching("WARN", "no live worker serves", "task=misspelt"), 1)
}

// A worker that has run is not running, but takes no more tasks.
func TestRegisterAfterRunSaysSo(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	w := r.Worker(nil)
	_, err := w.RunOnce(t.Context())
	require.NoError(t, err)
	require.PanicsWithValue(t, `rebase: Register: task "t": Run has begun; register before it`, func() { w.Register("t", harness.Succeed, nil) })
}
