package schema_test

// Today's code on a schema that lacks a migration.

import (
	"context"
	"iter"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/schema"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// atVersion returns a rig whose schema has the version.
func atVersion(t *testing.T, version int) *harness.Rig {
	r := harness.NewRigOn(t, pgtest.Empty(t))
	r.MigrateTo(version)
	return r
}

func requireMigrationAdvice(r *harness.Rig, err error, call string) {
	r.T.Helper()
	require.ErrorAs(r.T, err, new(*rebase.SchemaError), call)
	require.ErrorContains(r.T, err, "run `rebase migrate`", call)
}

func TestAWorkerWaitsForALateMigrationAndUsesNoAttempt(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := atVersion(t, 30) // which cannot store a Version
	r.EnqueueMany("t", 20, nil)
	w := r.Worker(&rebase.WorkerOptions{PollInterval: harness.NoPolls})
	w.Register("t", harness.Succeed, &rebase.TaskOptions{Version: 1})
	_, err := w.RunOnce(t.Context())
	requireMigrationAdvice(r, err, "RunOnce")

	r.Start(w)
	r.Logged(1, "ERROR", "rebase migrate")
	require.NoError(t, w.Live())
	requireMigrationAdvice(r, w.Ready(t.Context()), "Ready")
	require.Equal(t, 20, r.Count(`status = 'pending' and runs = 0`))

	require.NoError(t, r.Q.Migrate(t.Context()))
	r.Until(func() bool { return r.Count(`status = 'succeeded' and attempts = 1`) == 20 }, "the worker begins by itself")
	r.Until(func() bool { return w.Ready(t.Context()) == nil }, "the worker is ready")
	require.Len(t, r.Log.Matching("ERROR"), 1)
}

func TestAWorkerThatIsStoppedBeforeTheMigrationDoesNotStart(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	r.Enqueue("t", nil)
	r.Exec(`delete from rebase.migrations where version = $1`, schema.NewestVersion())
	waiting := r.Handle("t", nil, harness.Succeed)
	r.Logged(1, "ERROR", "rebase migrate")

	require.NoError(t, waiting.Stop())
	require.Empty(t, r.Log.Matching("INFO"), "it has neither started nor reached the database")
	require.Equal(t, 1, r.Count(`status = 'pending' and runs = 0`))
}

func errorOf[T any](_ T, err error) error { return err }

func firstError[T any](all iter.Seq2[T, error]) error {
	for _, err := range all {
		return err
	}
	return nil
}

// operations could do half of their work on an older schema, or show a wrong state.
func operations(ctx context.Context, q *rebase.Queue, id int64) map[string]error {
	task := rebase.Filter{Task: "t"}
	return map[string]error{
		"Check":         q.Check(ctx),
		"Stats":         errorOf(q.Stats(ctx)),
		"Explain":       errorOf(q.Explain(ctx, id)),
		"Cancel":        q.Cancel(ctx, id, ""),
		"Retry":         q.Retry(ctx, id),
		"Restart":       q.Restart(ctx, id, 0),
		"Delete":        q.Delete(ctx, id),
		"Edit":          q.Edit(ctx, id, rebase.Edit{Payload: 1}),
		"MarkSucceeded": q.MarkSucceeded(ctx, id, ""),
		"Redrive":       errorOf(q.Redrive(ctx, task, 0)),
		"CancelAll":     errorOf(q.CancelAll(ctx, task, "")),
		"DeleteAll":     errorOf(q.DeleteAll(ctx, task)),
		"RunNow":        errorOf(q.RunNow(ctx, task)),
		"Reclaim":       errorOf(q.Reclaim(ctx, "w")),
		"SetLimits":     q.SetLimits(ctx, rebase.Limits{Task: "t", Slots: 1}),
	}
}

// applicationCalls run inside an application's requests, so they check nothing.
func applicationCalls(r *harness.Rig, id int64) map[string]error {
	ctx, q := r.T.Context(), r.Q
	inTx := func(f func(pgx.Tx) error) error { return pgx.BeginFunc(ctx, r.Pool, f) }
	enqueue := func(opts *rebase.EnqueueOptions) error { return errorOf(q.Enqueue(ctx, "t", nil, opts)) }
	const signal = rebase.Signal[int]("go")
	schedule := rebase.Schedule{ID: "s", Task: "t", Every: time.Hour}
	_, _, storedStep := rebase.StoredStep[int](ctx, q, id, "step")
	return map[string]error{
		"Enqueue":   enqueue(nil),
		"UniqueFor": enqueue(harness.ForAnHour("unique")),
		"Replace":   enqueue(harness.Replaced("replaced")),
		"Sequence":  enqueue(&rebase.EnqueueOptions{Sequence: "s"}),
		"Children":  enqueue(harness.Above(rebase.Item{Task: "t"})),
		"EnqueueTx": inTx(func(tx pgx.Tx) error { return errorOf(q.EnqueueTx(ctx, tx, "t", nil, harness.ForAnHour("in tx"))) }),
		"PublishTx": inTx(func(tx pgx.Tx) error { return errorOf(rebase.Topic[int]("topic").PublishTx(ctx, q, tx, 1, nil)) }),
		"Send":      signal.Send(ctx, q, id, 1),
		"SendTx":    inTx(func(tx pgx.Tx) error { return signal.SendTx(ctx, q, tx, id, 1) }),
		"SendOrStart": inTx(func(tx pgx.Tx) error {
			return errorOf(signal.SendOrStartTx(ctx, q, tx, rebase.Item{Task: "t", Options: harness.Keyed("started")}, 1))
		}),
		"SetScheduleTx": inTx(func(tx pgx.Tx) error { return q.SetScheduleTx(ctx, tx, schedule) }),
		"Job":           errorOf(q.Job(ctx, id)),
		"Jobs":          firstError(q.Jobs(ctx, rebase.Filter{})),
		"Output":        firstError(q.Output(ctx, id)),
		"StoredStep":    storedStep,
	}
}

func TestOperationsRefuseASchemaThatLacksAMigrationUntilItIsApplied(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := atVersion(t, schema.NewestVersion()-1)
	id := r.Enqueue("t", nil)
	for call, err := range operations(t.Context(), r.Q, id) {
		requireMigrationAdvice(r, err, call)
	}
	require.Equal(t, 1, r.Count(`status = 'pending' and updated_at = created_at`))

	require.NoError(t, r.Q.Migrate(t.Context()))
	for call, err := range operations(t.Context(), r.Q, id) {
		require.NotErrorAs(t, err, new(*rebase.SchemaError), call)
	}
}

func TestACallThatHasNotReadAVersionDoesNotEndTheRefusals(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRigOn(t, pgtest.Empty(t))
	limits := rebase.Limits{Task: "t", Slots: 1}
	requireMigrationAdvice(r, r.Q.SetLimits(t.Context(), limits), "without a schema")

	r.MigrateTo(schema.NewestVersion() - 1)
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	require.ErrorIs(t, r.Q.SetLimits(ended, limits), context.Canceled)
	requireMigrationAdvice(r, r.Q.SetLimits(t.Context(), limits), "on an older schema")
}

func TestALateMigrationStopsNoEnqueueAndNoSignal(t *testing.T) {
	t.Parallel()
	r := atVersion(t, schema.NewestVersion()-1)
	for call, err := range applicationCalls(r, r.Enqueue("t", nil)) {
		require.NoError(t, err, call)
	}
}

func TestACallWhoseStatementNeedsAMigrationNamesTheCommand(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := atVersion(t, 3)
	errs := applicationCalls(r, r.Enqueue("t", nil))
	for _, call := range []string{"UniqueFor", "Sequence", "PublishTx", "Send", "Job", "Output"} {
		require.Error(t, errs[call], call)
	}
	for call, err := range errs {
		if err != nil {
			requireMigrationAdvice(r, err, call)
		}
	}
	for call, err := range applicationCalls(harness.NewRigOn(t, pgtest.Empty(t)), 1) {
		requireMigrationAdvice(r, err, call)
	}
}

func TestTheErrorOfAUsersTriggerIsNotASchemaError(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	id := r.Enqueue("t", nil)
	r.Exec(`create function audit() returns trigger language plpgsql as 'begin return null; end';
		create trigger audit after insert on rebase.jobs for each statement execute function audit();
		create trigger audit after insert on rebase.limits for each statement execute function audit();
		create trigger audit after insert on rebase.steps for each statement execute function audit();
		create trigger audit after delete on rebase.subscriptions for each statement execute function audit()`)
	for statement, state := range map[string]string{
		"perform from public.activity_log":  "42P01",
		"perform from public.subscriptions": "42P01",
		"perform from rebase.steps_log":     "42P01",
		"perform detailed":                  "42703",
		"perform any_outcome":               "42703",
		"perform log_change()":              "42883",
		"perform audit.log_change()":        "3F000",
	} {
		r.Exec(`create or replace function audit() returns trigger language plpgsql as 'begin ` + statement + `; return null; end'`)
		_, enqueue := r.Q.Enqueue(t.Context(), "t", nil, nil)
		for call, err := range map[string]error{
			"Enqueue":     enqueue,
			"SetLimits":   r.Q.SetLimits(t.Context(), rebase.Limits{Task: "t", Slots: 1}),
			"Unsubscribe": r.Q.Unsubscribe(t.Context(), "event", "t"),
			"Send":        rebase.Signal[int]("go").Send(t.Context(), r.Q, id, 1),
		} {
			harness.RequireState(t, err, state)
			require.NotErrorAs(t, err, new(*rebase.SchemaError), "%s: %s", call, statement)
		}
	}
}
