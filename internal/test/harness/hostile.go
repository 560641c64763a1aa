package harness

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"
)

// DecoyFunctionsSQL makes a function in "evil" for each one in pg_catalog that the setting decoy.names lists.
// DecoyOperatorsSQL makes all operators on the types that the table has.
const (
	DecoyFunctionsSQL = `
do $do$
declare f record;
begin
  for f in
    select p.proname, p.pronargs, pg_get_function_identity_arguments(p.oid) as args, p.prorettype::regtype as result, p.proretset
    from pg_catalog.pg_proc p
    where p.pronamespace = 'pg_catalog'::regnamespace and p.proname = any(string_to_array(current_setting('decoy.names'), ','))
    and p.prokind in ('f', 'a') and p.provariadic = 0 and pg_get_function_identity_arguments(p.oid) !~ 'internal|ORDER BY|OUT|"any"'
    and p.prorettype not in ('internal'::regtype, 'trigger'::regtype, 'record'::regtype)
  loop
    execute format('create function evil.%I(%s) returns %s %s language plpgsql as $f$ begin raise exception using message = ''decoy %s''; end $f$',
      f.proname, f.args, case when f.proretset then 'setof ' else '' end, f.result, f.proname);
  end loop;
end $do$`

	DecoyOperatorsSQL = `
do $do$
declare o record;
begin
  for o in
    select oprname, oprleft::regtype as l, oprright::regtype as r, oprresult::regtype as result, row_number() over () as n
    from pg_catalog.pg_operator
    where oprleft = any($t${int2,int4,int8,text,bool,bytea,jsonb,timestamptz,interval,oid,float8,numeric,anyarray,anynonarray}$t$::regtype[])
    and oprright = any($t${int2,int4,int8,text,bool,bytea,jsonb,timestamptz,interval,oid,float8,numeric,anyarray,anynonarray}$t$::regtype[])
  loop
    execute format('create function evil.op%s(%s, %s) returns %s language plpgsql as $f$ begin raise exception using message = ''decoy operator %s''; end $f$',
      o.n, o.l, o.r, o.result, o.oprname);
    execute format('create operator evil.%s (leftarg = %s, rightarg = %s, function = evil.op%s)', o.oprname, o.l, o.r, o.n);
  end loop;
end $do$`
)

// librarySources returns a line for each source file. The go command lists them, because a test that reads a directory
// loses its cached result whenever a test file in that directory changes.
var librarySources = sync.OnceValues(func() ([]byte, error) {
	const path = `{{$.Dir}}/{{.}}{{"\n"}}`
	const format = `{{range .GoFiles}}` + path + `{{end}}{{range .EmbedFiles}}` + path + `{{end}}`
	return exec.Command("go", "-C", Root("."), "list", "-f", format, ".", "./internal/...", "./migrations").Output()
})

// CalledNames are all names in the library's sources that a parenthesis follows: a superset
// of the functions that its statements call.
func CalledNames(t testing.TB) string {
	t.Helper()
	var names []string
	files, err := librarySources()
	require.NoError(t, err)
	for file := range strings.Lines(string(files)) {
		file = strings.TrimSpace(file)
		if strings.HasPrefix(file, Root("internal/test")) {
			continue
		}
		source, err := os.ReadFile(file)
		require.NoError(t, err)
		names = append(names, namesBeforeParentheses(string(source))...)
	}
	require.Contains(t, names, "pg_notify")
	slices.Sort(names)
	return strings.Join(slices.Compact(names), ",")
}

// namesBeforeParentheses uses no regular expression, which would take many seconds with the race detector.
func namesBeforeParentheses(source string) (names []string) {
	for before := range strings.SplitSeq(source, "(") {
		rest := strings.TrimRight(before, "abcdefghijklmnopqrstuvwxyz0123456789_")
		if name := before[len(rest):]; name != "" {
			names = append(names, name)
		}
	}
	return names
}

// DecoyTypes makes types that are called like PostgreSQL's and are something else.
func DecoyTypes(schema string) string {
	var b strings.Builder
	for _, name := range []string{"text", "int2", "int4", "int8", "bool", "jsonb", "timestamptz", "interval", "bytea", "float8", "regclass", "name", "oid"} {
		fmt.Fprintf(&b, "create domain %s.%s as pg_catalog.point;", schema, name)
	}
	return b.String()
}

// Hostile prepares the rig's database and returns a pool on it whose sessions have the
// settings. temporary adds decoys in each session's pg_temp, which comes first unless it is
// named.
func (r *Rig) Hostile(mode pgx.QueryExecMode, temporary bool, settings ...string) *pgxpool.Pool {
	t, pool := r.T, r.Pool
	t.Helper()
	r.Exec(`create schema evil`)
	require.NoError(t, pgx.BeginFunc(t.Context(), pool, func(tx pgx.Tx) error {
		_, err := tx.Conn().PgConn().Exec(t.Context(), `select set_config('decoy.names', '`+CalledNames(t)+`', true);`+DecoyFunctionsSQL+`;`+DecoyOperatorsSQL).ReadAll()
		return err
	}))
	for _, name := range []string{"jobs", "claims", "workers", "paused", "migrations", "schedules", "item", "made", "u", "c", "w"} {
		r.Exec(`create table evil.` + name + ` (decoy int)`)
	}
	r.Exec(DecoyTypes("evil"), pgx.QueryExecModeSimpleProtocol)
	require.Greater(t, Ask[int](r, `select count(*) from pg_proc where pronamespace = 'evil'::regnamespace`), 300)

	cfg := pool.Config()
	cfg.ConnConfig.DefaultQueryExecMode = mode
	cfg.ConnConfig.RuntimeParams["search_path"] = "evil, pg_catalog"
	for _, setting := range settings {
		name, value, _ := strings.Cut(setting, "=")
		cfg.ConnConfig.RuntimeParams[name] = value
	}
	if temporary {
		cfg.AfterConnect = func(ctx context.Context, conn *pgx.Conn) error {
			_, err := conn.PgConn().Exec(ctx, DecoyTypes("pg_temp")+`create temporary table jobs (decoy pg_catalog.int4)`).ReadAll()
			return err
		}
	}
	evil, err := pgxpool.NewWithConfig(t.Context(), cfg)
	require.NoError(t, err)
	t.Cleanup(evil.Close)
	var now any
	require.Error(t, evil.QueryRow(t.Context(), `select now()`).Scan(&now), "the decoys are in force")
	require.Error(t, evil.QueryRow(t.Context(), `select 1 = 1`).Scan(&now))
	return evil
}
