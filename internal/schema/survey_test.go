package schema_test

import (
	"fmt"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/schema"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// lookalike returns the statements that give a schema the objects by which a survey recognises a queue.
func lookalike(name string) string {
	return fmt.Sprintf(`create schema %s; create domain %[1]s.run_time as timestamptz; create table %[1]s.jobs ();`, pgx.Identifier{name}.Sanitize())
}

func TestEachKindOfUseEndsTheReportOfAnUnusedQueue(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	for name, use := range map[string]func(*harness.Rig){
		"a job": func(r *harness.Rig) {
			r.Exec(`insert into rebase.jobs (id, task) overriding system value values (1, 't')`)
		},
		"a worker": func(r *harness.Rig) { r.Once("t", nil, harness.Succeed) },
		"a schedule": func(r *harness.Rig) {
			r.Exec(`insert into rebase.schedules (id, task, cron, zone, next_run_at) values ('s', 't', '* * * * *', 'UTC', now())`)
		},
		"a job that is gone": func(r *harness.Rig) {
			r.Enqueue("t", nil)
			r.Exec(`truncate rebase.jobs cascade`)
		},
	} {
		pool := pgtest.New(t)
		require.Equal(t, schema.Unused, schema.TakeSurvey(t.Context(), pool, pg.Schema{}).Presence, name)
		use(harness.NewRigOn(t, pool))
		require.Equal(t, schema.Used, schema.TakeSurvey(t.Context(), pool, pg.Schema{}).Presence, name)
	}
}

func TestASurveyNamesAFewQueuesThatAProgramCanChoose(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	pool := pgtest.Empty(t)
	r := harness.NewRigOn(t, pool)
	r.Exec(`create schema app; create table app.jobs ();` + lookalike("a\x1b[2J'; --"))
	for c := 'a'; c <= 'l'; c++ {
		r.Exec(lookalike(string(c)))
	}
	require.Equal(t, `the schema "rebase" has no queue; other queues in this database: "a", "b", "c", "d", "e", "f", "g", "h", "i", "j" and 2 more; `+
		`choose one with a flag`, schema.TakeSurvey(t.Context(), pool, pg.Schema{}).Sentence("a flag"))
}

func TestASurveyWaitsForNoLockAndLeavesTheTransactionAsItWas(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	pool := pgtest.New(t)
	r := harness.NewRigOn(t, pool)
	r.Exec(lookalike("other"))
	db := stdlib.OpenDBFromPool(pool)
	t.Cleanup(func() { _ = db.Close() })
	sqlTx, err := db.BeginTx(t.Context(), nil)
	require.NoError(t, err)
	defer sqlTx.Rollback()

	for _, tx := range []pgx.Tx{r.Begin(pgx.TxOptions{}), rebase.SQL(sqlTx)} {
		settings := func() (s string) {
			const sql = `select concat(current_setting('search_path'), current_setting('lock_timeout'), current_setting('statement_timeout'))`
			require.NoError(t, tx.QueryRow(t.Context(), sql).Scan(&s))
			return s
		}
		before := settings()
		holder := r.Begin(pgx.TxOptions{})
		_, err = holder.Exec(t.Context(), `lock other.jobs`)
		require.NoError(t, err)
		require.Equal(t, schema.Survey{Presence: schema.Unused, Others: []string{"other"}}, schema.TakeSurvey(t.Context(), tx, pg.Schema{}))
		require.Equal(t, before, settings())

		_, err = holder.Exec(t.Context(), `lock rebase.jobs nowait`)
		require.NoError(t, err, "the survey has kept a lock")
		require.Zero(t, schema.TakeSurvey(t.Context(), tx, pg.Schema{}))
		require.Equal(t, before, settings())
		require.NoError(t, holder.Rollback(t.Context()))
	}
}
