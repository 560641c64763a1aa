package retention_test

import (
	"context"
	"errors"
	"net"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/internal/test/stepper"
)

// Jobs that ended long ago are deleted; nothing else ever is.

// aged fills the table with one job of each state, finished (or made) so long ago.
func aged(r *harness.Rig, age string) {
	r.Exec(`insert into rebase.jobs (task, status, dead, fence, finished_at, run_at, created_at, updated_at, meta)
		select 'old', s, s = 'failed', case s when 'running' then id + 1 else 0 end, case when s not in ('pending', 'running') then now() - $1::interval end,
			now() + interval '1 hour', now() - $1::interval, now() - $1::interval, jsonb_build_object('age', $1::text)
		from unnest(array['pending', 'running', 'succeeded', 'failed', 'cancelled']) with ordinality u (s, id)`, age)
}

// Succeeded and cancelled after 3 days, failed after 30, unfinished never.
func TestRetentionDeletesWhatEndedLongAgoAndNothingElse(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	for _, age := range []string{"2 days 23 hours", "3 days 1 hour", "29 days", "31 days", "1 year"} {
		aged(r, age)
	}
	r.Handle("other", nil, harness.Succeed)
	want := "finished_at is not null and (finished_at < now() - interval '30 days' or status <> 'failed' and finished_at < now() - interval '3 days')"
	r.Until(func() bool { return r.Count(want) == 0 }, "all of that is gone")
	require.Equal(t, 10, r.Count("status in ('pending', 'running')"), "never an unfinished row, however old")
	require.Equal(t, 3, r.Count("status = 'failed'"))
	require.Equal(t, 2, r.Count("status in ('succeeded', 'cancelled')"))
}

// Options, and negative ones that keep jobs indefinitely.
func TestRetentionCanBeSetAndSwitchedOff(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	aged(r, "2 hours")
	s := r.Handle("other", &rebase.WorkerOptions{Retention: rebase.Retention{Succeeded: -1, Failed: time.Hour}}, harness.Succeed)
	r.Until(func() bool { return r.Count("status = 'failed'") == 0 }, "the dead letter is gone")
	require.NoError(t, s.Stop())
	require.Equal(t, 2, r.Count("status in ('succeeded', 'cancelled')"))

	aged(r, "1 year")
	require.NoError(t, purger(r, &rebase.WorkerOptions{Retention: rebase.Retention{Succeeded: -1, Failed: -1}}, nil).Purge())
	require.Equal(t, 5, r.Count("meta ->> 'age' = '1 year'"), "a negative time does not select the default")
}

// Many rows go in small committed batches while jobs run.
func TestRetentionGoesInBatchesBesideTheWork(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	r.Exec(`insert into rebase.jobs (task, status, finished_at) select 'old', 'succeeded', now() - interval '4 days' - i * interval '1 millisecond' from generate_series(1, 8000) i`)
	r.Exec(`create table purged (n bigint, tx xid8)`)
	r.Exec(`create function note() returns trigger language plpgsql as $$ begin insert into public.purged select count(*), pg_current_xact_id() from gone; return null; end $$`)
	r.Exec(`create trigger note after delete on rebase.jobs referencing old table as gone for each statement execute function note()`)
	ids := r.EnqueueMany("x", 200, nil)
	r.Handle("x", nil, harness.Succeed)
	r.Until(func() bool { return r.Count("task = 'old'") == 0 }, "all are gone")
	r.Until(func() bool { return r.Count("status = 'succeeded'") == len(ids) }, "the work is done")
	require.GreaterOrEqual(t, harness.Ask[int](r, "select count(distinct tx)::int from purged where n > 0"), 8)
	require.LessOrEqual(t, harness.Ask[int](r, "select max(n)::int from purged"), 1000)
}

// The hook archives in the transaction that deletes.
func TestArchiveRunsInTheDeletingTransaction(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	r.Exec("create table archive (id bigint primary key, task text, tx xid8)")
	aged(r, "1 year")
	archive := func(ctx context.Context, tx pgx.Tx, jobs []*rebase.Job) error {
		for _, j := range jobs {
			if _, err := tx.Exec(ctx, "insert into public.archive values ($1, $2, pg_current_xact_id())", j.ID, j.Task); err != nil {
				return err
			}
		}
		return nil
	}
	r.Handle("other", &rebase.WorkerOptions{Retention: rebase.Retention{Archive: archive}}, harness.Succeed)
	r.Until(func() bool { return r.Count("finished_at is not null") == 0 }, "all are gone")
	require.Equal(t, 3, harness.Ask[int](r, "select count(*)::int from archive where task = 'old'"))
}

// Archive and triggers on rebase.jobs find tables without a schema name, as in the application's own sessions.
func TestArchiveAndTriggersRunUnderTheSettingsOfTheApplication(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	r.Exec("create schema app")
	r.Exec("create table app.old_jobs (id bigint, settings text)")
	r.Exec("create table app.audit (id bigint)")
	r.Exec(`create function app.note() returns trigger language plpgsql as $$ begin insert into audit values (old.id); return old; end $$`)
	r.Exec(`create trigger note before delete on rebase.jobs for each row execute function app.note()`)
	config := r.Pool.Config()
	config.AfterConnect = func(ctx context.Context, conn *pgx.Conn) error {
		_, err := conn.Exec(ctx, `select set_config('search_path', 'app', false), set_config('lock_timeout', '7s', false), set_config('timezone', 'Asia/Kathmandu', false)`)
		return err
	}
	pool, err := pgxpool.NewWithConfig(t.Context(), config)
	require.NoError(t, err)
	t.Cleanup(pool.Close)
	archive := func(ctx context.Context, tx pgx.Tx, jobs []*rebase.Job) error {
		_, err := tx.Exec(ctx, `insert into old_jobs select $1, concat_ws(' ', current_setting('search_path'), current_setting('lock_timeout'),
			current_setting('timezone'), current_setting('enable_seqscan'), current_setting('plan_cache_mode'))`, jobs[0].ID)
		return err
	}
	for _, archive := range []func(context.Context, pgx.Tx, []*rebase.Job) error{nil, archive} {
		r.Exec("truncate app.audit")
		aged(r, "1 year")
		w := rebase.NewWorker(rebase.New(pool, nil), &rebase.WorkerOptions{Retention: rebase.Retention{Succeeded: day, Failed: day, Archive: archive}})
		w.Register("other", harness.Succeed, nil)
		s := stepper.NewStepper(t.Context(), w)
		require.NoError(t, s.Purge())
		s.Close()
		require.Zero(t, r.Count("finished_at is not null"))
		require.Equal(t, 3, harness.Ask[int](r, "select count(*)::int from app.audit"))
	}
	require.Equal(t, "app 7s Asia/Kathmandu on auto", harness.Ask[string](r, "select distinct settings from app.old_jobs"))
}

// Its error, its panic or its network trouble keeps the rows, undoes what it wrote,
// and disturbs nothing else: it is not an outage of the database.
func TestAnArchiveThatFailsKeepsTheRows(t *testing.T) {
	t.Parallel()
	for name, fail := range map[string]func() error{
		"error": func() error { return harness.ErrBoom },
		"panic": func() error { panic("odd") },
		"net":   func() error { return &net.OpError{Op: "dial", Err: errors.New("boom")} },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := harness.NewRig(t)
			r.Exec("create table archive (id bigint)")
			aged(r, "1 year")
			id := r.Enqueue("other", nil)
			archive := func(ctx context.Context, tx pgx.Tx, jobs []*rebase.Job) error {
				_, err := tx.Exec(ctx, "insert into public.archive values (1)")
				return errors.Join(err, fail())
			}
			s := r.Handle("other", &rebase.WorkerOptions{Retention: rebase.Retention{Archive: archive}}, harness.Succeed)
			r.Until(func() bool { return len(r.Log.Matching("ERROR", "archive")) > 0 }, "it is logged")
			r.Ends(id, rebase.StatusSucceeded)
			require.NoError(t, s.Stop())
			require.Equal(t, 3, r.Count("task = 'old' and finished_at is not null"))
			require.Zero(t, harness.Ask[int](r, "select count(*)::int from archive"))
			require.Empty(t, r.Log.Matching("can't be reached"))
		})
	}
}

// A slot whose zone this host doesn't know is archived in UTC, and holds up no other.
func TestAnArchiveGetsAJobOfAnUnknownZone(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	aged(r, "1 year")
	r.Exec("update rebase.jobs set slot = now(), slot_zone = 'Europe/Newtown' where status = 'cancelled'")
	n := 0
	s := purger(r, nil, func(_ context.Context, _ pgx.Tx, jobs []*rebase.Job) error {
		n += len(jobs)
		return nil
	})
	require.NoError(t, s.Purge())
	require.Equal(t, 3, n)
	require.Zero(t, r.Count("finished_at is not null"))
}

// An archive that is too slow for its batch gets smaller ones until it has the time, and
// they grow again.
func TestASlowArchiveGetsSmallerBatches(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	r.Exec("insert into rebase.jobs (task, status, finished_at) select 'old', 'succeeded', now() - interval '1 year' from generate_series(1, 40)")
	var sizes []int
	s := purger(r, &harness.SteadyLease, func(ctx context.Context, _ pgx.Tx, jobs []*rebase.Job) error {
		if sizes = append(sizes, len(jobs)); len(jobs) > 30 {
			<-ctx.Done()
			return ctx.Err()
		}
		return nil
	})
	require.Error(t, s.Purge())
	require.NoError(t, s.Purge())
	require.Equal(t, []int{40, 20, 20}, sizes)
	require.Zero(t, r.Count("true"))
	require.Len(t, r.Log.Matching("WARN", "deleting old jobs took too long"), 1)
}

// An archive that leaves rows open has no effect, and this is logged.
func TestAnArchiveThatLeavesRowsOpenIsTold(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	aged(r, "1 year")
	s := purger(r, nil, func(ctx context.Context, tx pgx.Tx, _ []*rebase.Job) error {
		_, err := tx.Query(ctx, "select 1")
		return err
	})
	require.ErrorContains(t, s.Purge(), "left rows of tx.Query open")
	require.Equal(t, 3, r.Count("finished_at is not null"))
	require.Len(t, r.Log.Matching("WARN", "left rows of tx.Query open"), 1)
}

// purger is a worker that is stepped, with this archive.
func purger(r *harness.Rig, opts *rebase.WorkerOptions, archive func(context.Context, pgx.Tx, []*rebase.Job) error) *stepper.Stepper {
	if opts == nil {
		opts = &rebase.WorkerOptions{}
	}
	opts.Retention.Archive = archive
	w := r.Worker(opts)
	w.Register("other", harness.Succeed, nil)
	s := stepper.NewStepper(r.T.Context(), w)
	r.T.Cleanup(s.Close)
	return s
}
