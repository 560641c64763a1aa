package schema_test

// A migration waits for the application, and the application does not wait for the migration.

import (
	"context"
	"fmt"
	"io/fs"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/schema"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/migrations"
)

// atVersion22 returns a database whose next migration locks rebase.keys and rebase.jobs against readers.
func atVersion22(t *testing.T) *harness.Rig {
	r := harness.NewRigOn(t, pgtest.Empty(t))
	r.MigrateTo(22)
	return r
}

// openWith returns a transaction that has run the statement, and the name of its session in messages.
func openWith(r *harness.Rig, sql string) (tx pgx.Tx, session string) {
	tx = r.Begin(pgx.TxOptions{})
	_, err := tx.Exec(r.T.Context(), sql)
	require.NoError(r.T, err)
	return tx, fmt.Sprintf("session %d ", tx.Conn().PgConn().PID())
}

func startMigrate(ctx context.Context, r *harness.Rig) <-chan error {
	done := make(chan error, 1)
	go func() { done <- r.Q.Migrate(ctx) }()
	return done
}

func TestMigrateNamesTheSessionThatItWaitsForAndBlocksNoJob(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	for name, c := range map[string]struct{ sql, does string }{
		"report":    {`select from rebase.jobs`, "uses rebase.jobs"},
		"vacuum":    {`lock table rebase.steps in share update exclusive mode`, "uses rebase.steps"},
		"migration": {`select pg_advisory_xact_lock(x'726562617365'::bigint)`, "is also migrating"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := atVersion22(t)
			tx, session := openWith(r, c.sql)
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			done := startMigrate(ctx, r)
			r.Until(func() bool {
				r.Exec(`do $$ begin lock table rebase.jobs, rebase.keys in row exclusive mode nowait; end $$`)
				return len(r.Log.Matching("a migration waits", session, c.does)) > 0
			}, "Migrate logs the session")
			cancel()
			err := harness.Await(t, done)
			require.ErrorIs(t, err, context.Canceled)
			require.ErrorContains(t, err, session)

			done = startMigrate(t.Context(), r)
			require.NoError(t, tx.Commit(t.Context()))
			require.NoError(t, harness.Await(t, done))
		})
	}
}

// A vacuum delays the try, so the application's transaction begins after the poll. The try then holds rebase.keys and waits for rebase.jobs.
func TestMigrateGivesWayInADeadlock(t *testing.T) {
	t.Parallel()
	pgtest.InCheck(t)
	r := atVersion22(t)
	vacuum, _ := openWith(r, `lock table rebase.jobs in share update exclusive mode`)
	migrator := r.Another(func(c *pgxpool.Config) { c.ConnConfig.RuntimeParams["deadlock_timeout"] = "1min" }) // it never finds the deadlock first
	done := startMigrate(t.Context(), migrator)
	r.LockWaits(1)
	app, _ := openWith(r, `select rebase.enqueue('t', '1')`)
	enqueued := make(chan error, 1)
	go func() {
		_, err := app.Exec(t.Context(), `do $$ begin
			for i in 1..2000 loop
				exit when exists (select from pg_locks where relation = 'rebase.keys'::regclass and mode = 'AccessExclusiveLock');
				perform pg_sleep(0.001);
			end loop;
			lock table rebase.keys in row exclusive mode;
		end $$`)
		enqueued <- err
	}()
	require.NoError(t, vacuum.Commit(t.Context()))
	require.NoError(t, harness.Await(t, enqueued))
	require.NoError(t, app.Commit(t.Context()))
	require.NoError(t, harness.Await(t, done))
}

// The clients take turns at a lock of their own, so that one of them is always about to check for a deadlock.
func TestMigrateIgnoresTheLockWaitsOfTheApplication(t *testing.T) {
	t.Parallel()
	pgtest.InCheck(t)
	r := harness.NewRigOn(t, pgtest.Empty(t))
	app := r.Another(func(c *pgxpool.Config) { c.MaxConns = 6 })
	ctx, stop := context.WithCancel(t.Context())
	var clients sync.WaitGroup
	defer clients.Wait()
	defer stop()
	for range 6 {
		clients.Go(func() {
			for ctx.Err() == nil {
				_, _ = app.Pool.Exec(t.Context(), `select pg_advisory_xact_lock(1), pg_sleep(0.25)`) // only the waits matter
			}
		})
	}
	r.Until(func() bool {
		return harness.Ask[bool](r, `select count(*) > 1 from pg_locks where waitstart < now() - interval '0.5 s' and database = `+schema.DatabaseID)
	}, "the clients wait")
	require.NoError(t, harness.Await(t, startMigrate(t.Context(), r)))
	require.Empty(t, r.Log.Matching("a migration waits"))
}

func TestTheScriptFailsInsteadOfWaitingForAReport(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := atVersion22(t)
	script := schema.Script(pg.Schema{}, 22)
	report, _ := openWith(r, `select from rebase.jobs`)
	ctx, cancel := context.WithTimeout(t.Context(), harness.Patience)
	defer cancel()
	_, err := r.Pool.Exec(ctx, script)
	harness.RequireState(t, err, "55P03")
	require.NoError(t, report.Commit(ctx))
	r.Exec(script)
	require.Equal(t, schema.NewestVersion(), harness.Ask[int](r, `select max(version) from rebase.migrations`))
}

// strongestLocksSQL returns the strongest lock of the session $1 on each table that other sessions can see.
const strongestLocksSQL = `
select c.relname || ' stops ' || ('{vacuum,writers,writers,writers,readers}'::text[])[max(m.strength)]
from pg_locks l
join pg_class c on c.oid = l.relation and c.relkind = 'r' and c.relnamespace = to_regnamespace('rebase')
join unnest('{ShareUpdateExclusiveLock,ShareLock,ShareRowExclusiveLock,ExclusiveLock,AccessExclusiveLock}'::text[]) with ordinality m (mode, strength) using (mode)
where l.pid = $1
group by c.relname
order by 1`

func TestEachMigrationDeclaresItsLocks(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRigOn(t, pgtest.Empty(t))
	locksOf := func(sql string) []string {
		tx, _ := openWith(r, sql)
		locks := harness.List[string](r, strongestLocksSQL, tx.Conn().PgConn().PID())
		require.NoError(t, tx.Commit(t.Context()))
		return locks
	}
	names, err := fs.Glob(migrations.FS, "*.sql")
	require.NoError(t, err)
	for i, name := range names {
		sql, err := fs.ReadFile(migrations.FS, name)
		require.NoError(t, err)
		declared := locksOf(schema.LockSQL(i + 1))
		require.Equal(t, locksOf(string(sql)), declared, "%s: correct migrationLocks in migrate_locks.go", name)
	}
}
