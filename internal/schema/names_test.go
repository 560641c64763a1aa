package schema_test

// The settings of a session have no effect on the library. The database of these tests has a
// schema of decoys before pg_catalog in its search_path: tables, types, and a function and an
// operator for everything that the library's statements use, all of which raise when they are
// called. Its texts and times are also written in unusual ways.

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/internal/test/stepper"
)

var odd = []string{"datestyle=German, DMY", "timezone=Asia/Kathmandu", "intervalstyle=sql_standard", "bytea_output=escape", "extra_float_digits=-15",
	"transform_null_equals=on", "default_transaction_isolation=serializable", "check_function_bodies=off", "xmloption=document"}

// Every function of a Queue, and a worker, in every exec mode.
func TestHostileSessionsHaveNoEffect(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	modes := []pgx.QueryExecMode{pgx.QueryExecModeCacheStatement, pgx.QueryExecModeCacheDescribe, pgx.QueryExecModeDescribeExec,
		pgx.QueryExecModeExec, pgx.QueryExecModeSimpleProtocol}
	for _, mode := range modes {
		for _, temporary := range []bool{false, true} {
			t.Run(fmt.Sprintf("%v, temporary %v", mode, temporary), func(t *testing.T) {
				t.Parallel()
				r := harness.NewRig(t)
				settings := odd
				// pgx refuses the simple protocol without standard strings, and from PostgreSQL 19 on, they are always on.
				version := harness.Ask[int](r, `select current_setting('server_version_num')::int`)
				if mode != pgx.QueryExecModeSimpleProtocol && version < 190000 {
					settings = append(slices.Clone(odd), "standard_conforming_strings=off", "backslash_quote=off", "escape_string_warning=off")
				}
				everyFunction(t, r.Hostile(mode, temporary, settings...))
			})
		}
	}
}

// The schema that a hostile session makes is the same, so its functions and defaults
// are bound to what they mean.
func TestTheSchemaMadeByAHostileSessionIsTheSame(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	d := harness.NewRigOn(t, pgtest.Empty(t))
	require.NoError(t, harness.NewRigOn(t, d.Hostile(pgx.QueryExecModeCacheStatement, true, odd...)).Q.Migrate(t.Context()))
	require.Equal(t, harness.NewRig(t).SchemaOf(), d.SchemaOf())
	require.Zero(t, harness.Ask[int](d, `select count(*) from pg_depend where classid <> 'pg_extension'::regclass
		and refobjid in (select oid from pg_proc where pronamespace = 'evil'::regnamespace union all select oid from pg_operator where oprnamespace = 'evil'::regnamespace)
		and objid in (select oid from pg_proc where pronamespace = 'rebase'::regnamespace union all select oid from pg_class where relnamespace = 'rebase'::regnamespace)`))
	d.Offer("t", nil)
}

// A worker that runs on, in a hostile session: it listens, falls asleep, is woken,
// reaps and cleans up, and no statement of its own fails.
func TestAWorkerListensAndReapsInAHostileSession(t *testing.T) {
	t.Parallel()
	pgtest.InCheck(t)
	for _, mode := range []pgx.QueryExecMode{pgx.QueryExecModeCacheStatement, pgx.QueryExecModeExec} {
		d := harness.NewRig(t)
		var log bytes.Buffer
		evil := harness.NewRigWith(t, d.Hostile(mode, true, odd...), &rebase.Options{Logger: slog.New(slog.NewTextHandler(io.MultiWriter(&log, t.Output()), nil))})
		lost := d.Offer("t", &rebase.EnqueueOptions{IdempotencyKey: "lost"}).ID
		d.Claimed(lost)
		d.Exec(`update rebase.jobs set locked_until = now() - interval '1 s', started_at = null`)
		d.Exec(`update rebase.claims set locked_until = now() - interval '1 s', lease = '1 s'`)
		d.Exec(`insert into rebase.jobs (task, status, finished_at) values ('old', 'succeeded', now() - interval '1 year')`)

		ran := make(chan int64)
		w := rebase.NewWorker(evil.Q, nil)
		w.Register("t", func(_ context.Context, job *rebase.Job) error { ran <- job.ID; return nil }, nil)
		ctx, stop := context.WithCancel(t.Context())
		done := make(chan error, 1)
		go func() { done <- w.Run(ctx) }()
		d.Until(func() bool {
			stepper.Of(w).ReapNow()
			return d.Count(`fence in (select token from rebase.claims where locked_until < now())`) == 0
		}, "the job is taken back")
		require.Equal(t, lost, harness.Await(t, ran))
		require.Eventually(t, func() bool { return advisoryLocks(d) > 0 }, harness.Patience, 10*time.Millisecond, "it falls asleep")
		require.Equal(t, d.Offer("t", nil).ID, harness.Await(t, ran))
		require.Eventually(t, func() bool {
			return harness.Ask[bool](d, `select count(*) = 2 and bool_and(status = 'succeeded' and task = 't') from rebase.jobs`)
		}, harness.Patience, 10*time.Millisecond, "results are written, and what is old is gone")
		stop()
		require.NoError(t, harness.Await(t, done))
		require.NotContains(t, log.String(), "error=")
	}
}

// The same in every exec mode where nothing is hostile.
func TestEveryExecModeWorks(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	for _, mode := range []pgx.QueryExecMode{pgx.QueryExecModeCacheStatement, pgx.QueryExecModeCacheDescribe, pgx.QueryExecModeDescribeExec,
		pgx.QueryExecModeExec, pgx.QueryExecModeSimpleProtocol} {
		t.Run(mode.String(), func(t *testing.T) {
			t.Parallel()
			everyFunction(t, pgtest.NewWith(t, func(cfg *pgxpool.Config) { cfg.ConnConfig.DefaultQueryExecMode = mode }))
		})
	}
}

// everyFunction calls what a Queue has, and works, on a pool.
func everyFunction(t *testing.T, pool *pgxpool.Pool) {
	t.Helper()
	q := harness.NewRigOn(t, pool).Q
	ctx := t.Context()
	require.NoError(t, q.Check(ctx))
	require.NoError(t, q.Migrate(ctx))

	at := time.Date(2101, 2, 3, 4, 5, 6, 789012000, time.UTC)
	full := &rebase.EnqueueOptions{RunAt: at, IdempotencyKey: `k\'"`, Lane: `l\`, MaxAttempts: 4, Meta: map[string]string{`m\`: `{"'\`}}
	payload := map[string]string{"text": `NULL, "quoted" {braces} \back\slash 'single' ünï`}
	one, err := q.Enqueue(ctx, "t", payload, full)
	require.NoError(t, err)
	again, err := q.Enqueue(ctx, "t", payload, full)
	require.NoError(t, err)
	require.Equal(t, rebase.Enqueued{ID: one.ID, Duplicate: true}, again)
	many, err := q.EnqueueMany(ctx, []rebase.Item{{Task: "t", Payload: payload, Options: full}, {Task: "u"}, {Task: "v", Payload: "NULL", Options: &rebase.EnqueueOptions{IdempotencyKey: "NULL"}}})
	require.NoError(t, err)
	require.Equal(t, again, many[0])
	require.False(t, many[1].Duplicate)
	ids := []int64{one.ID, many[1].ID, many[2].ID}
	ids = append(ids, inTransactions(t, q, pool, one.ID)...)

	job, err := q.Job(ctx, one.ID)
	require.NoError(t, err)
	require.Equal(t, []any{full.IdempotencyKey, full.Lane, 4, full.Meta, at}, []any{job.IdempotencyKey, job.Lane, job.MaxAttempts, job.Meta, job.RunAt})
	require.JSONEq(t, `{"text": "NULL, \"quoted\" {braces} \\back\\slash 'single' ünï"}`, string(job.Payload))
	_, err = q.RunNow(ctx, rebase.Filter{IDs: rebase.IDs(one.ID)})
	require.NoError(t, err)
	bare, err := q.Job(ctx, many[1].ID)
	require.NoError(t, err)
	require.Equal(t, []any{"", "", map[string]string(nil), "null"}, []any{bare.IdempotencyKey, bare.Lane, bare.Meta, string(bare.Payload)})
	require.ElementsMatch(t, ids, listed(t, q, rebase.Filter{}))
	require.Equal(t, []int64{one.ID}, listed(t, q, rebase.Filter{Status: rebase.StatusPending, Task: "t", Lane: full.Lane, IdempotencyKey: full.IdempotencyKey,
		Meta: full.Meta, CreatedAfter: time.Now().AddDate(-1, 0, 0), CreatedBefore: time.Now().AddDate(1, 0, 0)}))

	require.NoError(t, q.PauseTask(ctx, "u"))
	work(t, q, pool, one.ID)
	require.NoError(t, q.ResumeTask(ctx, "u"))
	require.NoError(t, q.Cancel(ctx, many[1].ID, `why\`))
	stateErr := q.Cancel(ctx, one.ID, "")
	_, ok := errors.AsType[*rebase.StateError](stateErr)
	require.True(t, ok, "%v", stateErr)
	require.Equal(t, []int64{many[1].ID}, listed(t, q, rebase.Filter{Status: rebase.StatusCancelled, ErrorContains: `why\`}))
	require.NoError(t, q.Retry(ctx, many[1].ID))
	require.NoError(t, q.Delete(ctx, many[1].ID))
	n, err := q.Redrive(ctx, rebase.Filter{Task: "v"}, 10)
	require.NoError(t, err)
	require.Equal(t, 1, n)
	n, err = q.Redrive(ctx, rebase.Filter{}, 0)
	require.NoError(t, err)
	require.Equal(t, 1, n)
	_, err = q.Stats(ctx)
	require.NoError(t, err)
	_, err = q.Explain(ctx, one.ID)
	require.NoError(t, err)
	listSchedules(t, q)
}

// schedules calls what a Queue has for them.
func listSchedules(t *testing.T, q *rebase.Queue) {
	t.Helper()
	ctx := t.Context()
	require.NoError(t, q.SetSchedule(ctx, rebase.Schedule{ID: `s\'`, Cron: "0 3 * * *", Zone: "Europe/Berlin", Task: "nightly", Payload: "NULL", Lane: "l", Meta: map[string]string{`m\`: "'"}}))
	require.NoError(t, q.FireSchedule(ctx, `s\'`))
	require.Len(t, listed(t, q, rebase.Filter{Task: "nightly"}), 1)
	require.NoError(t, q.PauseSchedule(ctx, `s\'`))
	require.NoError(t, q.ResumeSchedule(ctx, `s\'`))
	for s, err := range q.Schedules(ctx) {
		require.NoError(t, err)
		require.Equal(t, `s\'`, s.ID)
		require.True(t, s.NextRunAt.After(time.Now()))
	}
	require.NoError(t, q.DeleteSchedule(ctx, `s\'`))
	require.ErrorIs(t, q.FireSchedule(ctx, `s\'`), rebase.ErrNotFound)
}

// inTransactions enqueues and cancels in transactions of the caller's, and returns the ids.
func inTransactions(t *testing.T, q *rebase.Queue, pool *pgxpool.Pool, taken int64) (ids []int64) {
	t.Helper()
	ctx := t.Context()
	require.NoError(t, pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
		for _, cron := range []string{"0 3 * * *", "0 3 * * *", "0 4 * * *"} {
			require.NoError(t, q.SetScheduleTx(ctx, tx, rebase.Schedule{ID: `tx\'`, Cron: cron, Window: time.Minute, Task: "nightly"}))
		}
		require.NoError(t, q.DeleteScheduleTx(ctx, tx, `tx\'`))
		a, err := q.EnqueueTx(ctx, tx, "u", nil, &rebase.EnqueueOptions{Delay: time.Hour})
		require.NoError(t, err)
		b, err := q.EnqueueManyTx(ctx, tx, []rebase.Item{{Task: "u"}, {Task: "t", Options: harness.Keyed(`k\'"`)}})
		require.NoError(t, err)
		require.Equal(t, rebase.Enqueued{ID: taken, Duplicate: true}, b[1])
		require.NoError(t, q.CancelTx(ctx, tx, b[0].ID, `in\tx`))
		var c int64
		require.NoError(t, tx.QueryRow(ctx, `select rebase.enqueue('dead', '{"a": 1}')`).Scan(&c))
		var n, d int64
		require.NoError(t, tx.QueryRow(ctx, `select ord, id from rebase.enqueue_many('[{"task": "later", "delay": "1 h"}]')`).Scan(&n, &d))
		usual, err := q.EnqueueManyTx(ctx, tx, []rebase.Item{{Task: "unserved", Payload: `\'"{,}`}, {Task: "unserved"}})
		require.NoError(t, err)
		ids = []int64{a.ID, b[0].ID, c, d, usual[0].ID, usual[1].ID}
		return nil
	}))
	db := stdlib.OpenDBFromPool(pool)
	defer db.Close()
	tx, err := db.BeginTx(ctx, nil)
	require.NoError(t, err)
	e, err := q.EnqueueTx(ctx, rebase.SQL(tx), "sql", nil, harness.Keyed("k"))
	require.NoError(t, err)
	again, err := q.EnqueueTx(ctx, rebase.SQL(tx), "sql", nil, harness.Keyed("k"))
	require.NoError(t, err)
	require.Equal(t, rebase.Enqueued{ID: e.ID, Duplicate: true}, again)
	require.NoError(t, tx.Commit())
	return append(ids, e.ID)
}

func listed(t *testing.T, q *rebase.Queue, f rebase.Filter) (ids []int64) {
	t.Helper()
	for job, err := range q.Jobs(t.Context(), f) {
		require.NoError(t, err)
		ids = append(ids, job.ID)
	}
	return ids
}

// work takes jobs to every end: success, in the handler's transaction and without,
// failure, a dead letter, a snooze.
func work(t *testing.T, q *rebase.Queue, pool *pgxpool.Pool, first int64) {
	t.Helper()
	w := rebase.NewWorker(q, &rebase.WorkerOptions{Backoff: func(int) time.Duration { return time.Hour }})
	w.Register("t", func(ctx context.Context, job *rebase.Job) error {
		require.Equal(t, first, job.ID)
		return pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error { return job.CompleteTx(ctx, tx) })
	}, nil)
	w.Register("u", func(context.Context, *rebase.Job) error { panic("u is paused") }, nil)
	w.Register("v", func(context.Context, *rebase.Job) error { return rebase.Permanent(errors.New(`dead\ 'v'`)) }, nil)
	w.Register("dead", func(context.Context, *rebase.Job) error { return rebase.Permanent(errors.New("dead")) }, nil)
	w.Register("sql", func(_ context.Context, job *rebase.Job) error {
		if job.Attempts == 1 && job.Runs == 1 {
			return rebase.Snooze(0)
		}
		return nil
	}, nil)
	ctx, cancel := context.WithTimeout(t.Context(), harness.Patience)
	defer cancel()
	n, err := w.RunOnce(ctx)
	require.NoError(t, err)
	require.Equal(t, 5, n)
	for task, want := range map[string]rebase.Status{"t": rebase.StatusSucceeded, "v": rebase.StatusFailed, "sql": rebase.StatusSucceeded} {
		require.Len(t, listed(t, q, rebase.Filter{Task: task, Status: want}), 1, task)
	}
}
