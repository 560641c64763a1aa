package schema_test

// Large values are compressed with lz4, and a server without lz4 migrates and works.

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/schema"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// beforeLZ4 is the newest version whose columns have the server's default.
const beforeLZ4 = 32

var largeText = strings.Repeat("a line of an order ", 500)

const lz4ColumnsSQL = `
select c.relname || '.' || a.attname
from pg_class c
join pg_attribute a on a.attrelid = c.oid and a.attcompression = 'l'
where c.relnamespace = to_regnamespace('rebase')
order by 1`

// refuseLZ4SQL makes each statement that selects lz4 fail with the error of a server that was built without it. The
// sequence counts these errors, because a rollback does not reset it.
const refuseLZ4SQL = `
create sequence public.refusals;
create function public.refuse_lz4() returns event_trigger language plpgsql as $$
begin
  if exists (` + lz4ColumnsSQL + `) then
    perform nextval('public.refusals');
    raise feature_not_supported using message = 'compression method lz4 not supported';
  end if;
end $$;
create event trigger refuse_lz4 on ddl_command_end when tag in ('alter table', 'create table') execute function public.refuse_lz4()`

// withPGLZ returns an empty database whose default is pglz, on a server that also has lz4.
func withPGLZ(t *testing.T) *harness.Rig {
	r := harness.NewRigOn(t, pgtest.Empty(t))
	if !harness.Ask[bool](r, `select 'lz4' = any(enumvals) from pg_settings where name = 'default_toast_compression'`) {
		t.Skip("the server was built without lz4, so all other tests show that the queue works there")
	}
	return r.Another(func(cfg *pgxpool.Config) { cfg.ConnConfig.RuntimeParams["default_toast_compression"] = "pglz" })
}

// storeLargeValues runs a job whose payload, step, checkpoint and result are large, and returns their methods.
func storeLargeValues(r *harness.Rig) (methods []string) {
	enqueued, err := r.Q.Enqueue(r.T.Context(), "large", largeText, nil)
	require.NoError(r.T, err)
	r.Once("large", nil, func(ctx context.Context, job *rebase.Job) error {
		text, err := rebase.Step(ctx, job, "copy", func(context.Context) (string, error) { return largeText, nil })
		if err != nil {
			return err
		}
		if err := job.Save(ctx, text); err != nil {
			return err
		}
		err = r.Pool.QueryRow(ctx, `
			select array[pg_column_compression(j.payload), pg_column_compression(s.value), pg_column_compression(d.saved)]
			from rebase.jobs j, rebase.steps s, rebase.details d
			where j.id = $1 and s.job = $1 and s.kind = 'step' and d.id = $1`, job.ID).Scan(&methods)
		return errors.Join(err, job.SetResult(text))
	})
	job := r.Job(enqueued.ID)
	require.Equal(r.T, rebase.StatusSucceeded, job.Status, job.LastError)
	require.Equal(r.T, `"`+largeText+`"`, string(job.Payload))
	require.Equal(r.T, `"`+largeText+`"`, string(job.Result))
	return append(methods, harness.Ask[string](r, `select pg_column_compression(result) from rebase.details where id = $1`, job.ID))
}

func TestLargeValuesAreCompressedWithLZ4(t *testing.T) {
	t.Parallel()
	r := withPGLZ(t)
	require.NoError(t, r.Q.Migrate(t.Context()))
	require.Equal(t, []string{"lz4", "lz4", "lz4", "lz4"}, storeLargeValues(r))
	require.ElementsMatch(t, []string{"jobs.payload", "replacements.payload", "schedules.payload", "details.result", "details.saved",
		"steps.value", "steps.item"}, harness.List[string](r, lz4ColumnsSQL))
}

func TestTheChangeToLZ4RewritesNoRow(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := withPGLZ(t)
	r.MigrateTo(beforeLZ4)
	id := harness.Ask[int64](r, `insert into rebase.jobs (task, payload) values ('old', to_jsonb($1::text)) returning id`, largeText)
	const filesSQL = `select pg_relation_filenode(t)::bigint from unnest('{rebase.jobs, rebase.details, rebase.steps}'::regclass[]) t`
	files := harness.List[int64](r, filesSQL)

	require.NoError(t, r.Q.Migrate(t.Context()))
	require.Equal(t, files, harness.List[int64](r, filesSQL))
	require.Equal(t, "pglz", harness.Ask[string](r, `select pg_column_compression(payload) from rebase.jobs where id = $1`, id))
	require.Equal(t, `"`+largeText+`"`, string(r.Job(id).Payload))
	require.Equal(t, []string{"lz4", "lz4", "lz4", "lz4"}, storeLargeValues(r))
}

func TestAServerWithoutLZ4MigratesAndWorks(t *testing.T) {
	t.Parallel()
	for way, migrate := range map[string]func(*harness.Rig){
		"a new database": func(r *harness.Rig) { require.NoError(r.T, r.Q.Migrate(r.T.Context())) },
		"an upgrade": func(r *harness.Rig) {
			r.MigrateTo(beforeLZ4)
			require.NoError(r.T, r.Q.Migrate(r.T.Context()))
		},
		"the script": func(r *harness.Rig) { r.Exec(schema.Script(pg.Schema{}, 0)) },
	} {
		t.Run(way, func(t *testing.T) {
			t.Parallel()
			pgtest.InCheckExcept(t, "a new database")
			r := withPGLZ(t)
			r.Exec(refuseLZ4SQL)
			migrate(r)
			require.True(t, harness.Ask[bool](r, `select is_called from public.refusals`), "the server has refused lz4")
			require.NoError(t, r.Q.Check(t.Context()))
			require.Equal(t, []string{"pglz", "pglz", "pglz", "pglz"}, storeLargeValues(r))
		})
	}
}
