package harness

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	mathrand "math/rand/v2"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/schema"
	"github.com/rebasejobs/rebase/internal/test/otherschema"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/migrations"
)

// List returns the values of a query's one column.
func List[T any](r *Rig, sql string, args ...any) []T {
	r.T.Helper()
	rows, err := r.Pool.Query(r.T.Context(), sql, args...)
	require.NoError(r.T, err, sql)
	all, err := pgx.CollectRows(rows, pgx.RowTo[T])
	require.NoError(r.T, err, sql)
	return all
}

// Offer enqueues a job that may be a duplicate.
func (r *Rig) Offer(task string, opts *rebase.EnqueueOptions) rebase.Enqueued {
	r.T.Helper()
	done, err := r.Q.Enqueue(r.T.Context(), task, map[string]int{"n": 1}, opts)
	require.NoError(r.T, err)
	return done
}

// Begin starts a transaction that ends with the test, if not before.
func (r *Rig) Begin(options pgx.TxOptions) pgx.Tx {
	r.T.Helper()
	tx, err := r.Pool.BeginTx(r.T.Context(), options)
	require.NoError(r.T, err)
	r.T.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), Patience)
		defer cancel()
		_ = tx.Rollback(ctx) // an error means that it has ended
	})
	return tx
}

// Claimed makes a pending job look claimed by a worker that is alive.
func (r *Rig) Claimed(id int64) {
	r.T.Helper()
	r.Exec(`with c as (
		update rebase.jobs set status = 'running', fence = 1000 + id, attempts = attempts + 1, runs = runs + 1, locked_by = 'w',
			locked_until = now() + interval '1 hour', started_at = now()
		where id = $1 returning id, fence)
		insert into rebase.claims (token, locked_until, lease, worker, ids)
		select fence, now() + interval '1 hour', interval '1 hour', 'w', array[id] from c`, id)
}

// Ended makes a job look ended, in the given state.
func (r *Rig) Ended(id int64, status rebase.Status) {
	r.T.Helper()
	r.Exec(`update rebase.jobs set status = $2, dead = $2 = 'failed', fence = 0, attempts = 2, runs = 2, locked_by = 'w', locked_until = null, started_at = now(),
		finished_at = now(), last_error = 'because', history = '[{"attempt": 1, "run": 1, "outcome": "failed", "error": "because"}]' where id = $1`, id, status)
}

func (r *Rig) Status(id int64) rebase.Status {
	r.T.Helper()
	return Ask[rebase.Status](r, `select status from rebase.jobs where id = $1`, id)
}

// Jobs counts the rows of the table.
func (r *Rig) Jobs() int {
	r.T.Helper()
	return Ask[int](r, `select count(*) from rebase.jobs`)
}

// StopAutovacuum turns off autovacuum for all tables of the queue. The server counts its pages like those of statements,
// and it can analyze a table even after a manual analyze, because sessions report their inserts late.
func (r *Rig) StopAutovacuum() {
	r.T.Helper()
	const tablesSQL = `select oid::regclass::text from pg_class where relnamespace = 'rebase'::regnamespace and relkind = 'r'`
	for _, table := range List[string](r, tablesSQL) {
		r.Exec(`alter table ` + table + ` set (autovacuum_enabled = off, toast.autovacuum_enabled = off)`)
	}
}

// OnLockRead makes each read of pg_locks in this database run a statement of PL/pgSQL first. It needs a superuser, so
// the rig must be Private.
func (r *Rig) OnLockRead(statement string) {
	r.Exec(`create function public.locks() returns setof pg_locks language plpgsql as $$
		begin ` + statement + `; return query select * from pg_lock_status(); end $$`)
	r.Exec(`do $$ begin
		set local allow_system_table_mods = on;
		create or replace view pg_catalog.pg_locks as select * from public.locks();
	end $$`)
}

// LockWaits blocks until n sessions of this database wait for a lock.
func (r *Rig) LockWaits(n int) {
	r.T.Helper()
	require.Eventually(r.T, func() bool {
		return n == Ask[int](r, `select count(*) from pg_stat_activity where datname = current_database() and wait_event_type = 'Lock'`)
	}, Patience, 5*time.Millisecond, "the expected number of sessions never waited for a lock")
}

// LockTimesOut waits until a session has waited for a lock and has given up. The test must still hold that lock.
func (r *Rig) LockTimesOut() {
	r.T.Helper()
	waits := func() []string {
		return List[string](r, `select l.waitstart::text from pg_locks l join pg_stat_activity a using (pid)
			where a.datname = current_database() and l.waitstart is not null`)
	}
	var first []string
	r.Until(func() bool { first = waits(); return len(first) > 0 }, "a session waits for a lock")
	r.Until(func() bool { return !slices.Contains(waits(), first[0]) }, "the wait times out")
}

// Drain runs what is due with the handlers given by task, and returns the number of
// attempts.
func (r *Rig) Drain(handlers map[string]rebase.Handler) int {
	r.T.Helper()
	w := rebase.NewWorker(r.Q, &rebase.WorkerOptions{Backoff: func(int) time.Duration { return time.Hour }})
	for task, h := range handlers {
		w.Register(task, h, nil)
	}
	ctx, cancel := context.WithTimeout(r.T.Context(), Patience)
	defer cancel()
	n, err := w.RunOnce(ctx)
	require.NoError(r.T, err)
	require.NoError(r.T, ctx.Err(), "what is due was not done in time")
	return n
}

// RequireState requires an error of the server with the given SQLSTATE.
func RequireState(t testing.TB, err error, code string) {
	t.Helper()
	pgErr, ok := errors.AsType[*pgconn.PgError](err)
	require.True(t, ok, "%v", err)
	require.Equal(t, code, pgErr.Code, "%v", err)
}

func Keyed(key string) *rebase.EnqueueOptions { return &rebase.EnqueueOptions{IdempotencyKey: key} }

// Another opens a pool of its own on the rig's database, as another process would.
func (r *Rig) Another(configure func(*pgxpool.Config)) *Rig {
	r.T.Helper()
	cfg := r.Pool.Config()
	if configure != nil {
		configure(cfg)
	}
	pool, err := pgxpool.NewWithConfig(r.T.Context(), cfg)
	require.NoError(r.T, err)
	r.T.Cleanup(pool.Close)
	other := NewRigOn(r.T, pool)
	r.Log.Mu.Lock()
	defer r.Log.Mu.Unlock()
	r.Log.others = append(r.Log.others, other.Log)
	return other
}

// SchemaOf describes everything in the schema, so that two ways of applying can be compared.
func (r *Rig) SchemaOf() []string {
	r.T.Helper()
	return List[string](r, `
		select format('%s %s %s %s %s', table_name, ordinal_position, column_name, data_type, column_default) from information_schema.columns where table_schema = 'rebase'
		union all select indexdef from pg_indexes where schemaname = 'rebase'
		union all select regexp_replace(pg_get_functiondef(oid), '(\s|--[^\n]*)+', ' ', 'g') || coalesce(proacl::text, '') from pg_proc where pronamespace = 'rebase'::regnamespace
		union all select conrelid::regclass || conname || pg_get_constraintdef(oid) from pg_constraint where connamespace = 'rebase'::regnamespace
		union all select relname || coalesce(reloptions::text, '') from pg_class where relnamespace = 'rebase'::regnamespace
		union all select format('%s %s', version, min_reader) from rebase.migrations
		order by 1`)
}

func (r *Rig) RequireSchemaError(err error) *rebase.SchemaError {
	r.T.Helper()
	bad, ok := errors.AsType[*rebase.SchemaError](err)
	require.True(r.T, ok, "%v", err)
	require.NotEmpty(r.T, bad.Reason)
	return bad
}

// MigrateTo applies the first migrations to an empty database.
func (r *Rig) MigrateTo(version int) {
	r.T.Helper()
	names, err := fs.Glob(migrations.FS, "*.sql")
	require.NoError(r.T, err)
	for i, name := range names[:version] {
		sql, err := fs.ReadFile(migrations.FS, name)
		require.NoError(r.T, err)
		require.NoError(r.T, schema.ApplyMigration(r.T.Context(), r.Pool, i+1, string(sql)))
	}
}

func Itoa(id int64) string { return strconv.FormatInt(id, 10) }

// Listen opens a connection that listens, and is asleep for the given tasks.
func (r *Rig) Listen(asleep ...string) *pgx.Conn {
	r.T.Helper()
	conn, err := otherschema.Connect(r.T.Context(), pgtest.URL(r.T, r.Pool))
	require.NoError(r.T, err)
	r.T.Cleanup(func() { _ = conn.Close(context.Background()) })
	_, err = conn.Exec(r.T.Context(), `listen rebase_jobs`)
	require.NoError(r.T, err)
	_, err = conn.Exec(r.T.Context(), `select pg_advisory_lock_shared(7236, hashtext(task) & 15) from unnest($1::text[]) task`, asleep)
	require.NoError(r.T, err)
	return conn
}

// Heard returns the notifications that the connection has received so far. They arrive in the
// order of the commits, so a mark that is sent now arrives last.
func (r *Rig) Heard(conn *pgx.Conn) (all []string) {
	r.T.Helper()
	mark := fmt.Sprint("mark ", mathrand.Uint64())
	r.Exec(`select pg_notify('rebase_jobs', $1)`, mark)
	ctx, cancel := context.WithTimeout(r.T.Context(), Patience)
	defer cancel()
	for {
		n, err := conn.WaitForNotification(ctx)
		require.NoError(r.T, err)
		if n.Payload == mark {
			return all
		}
		all = append(all, n.Payload)
	}
}

// One takes the id of what was enqueued.
func One(t testing.TB) func(rebase.Enqueued, error) int64 {
	return func(done rebase.Enqueued, err error) int64 {
		t.Helper()
		require.NoError(t, err)
		require.False(t, done.Duplicate)
		return done.ID
	}
}
