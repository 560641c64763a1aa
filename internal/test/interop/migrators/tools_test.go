package migrators

import (
	"database/sql"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/golang-migrate/migrate/v4"
	migratepgx "github.com/golang-migrate/migrate/v4/database/pgx/v5"
	"github.com/golang-migrate/migrate/v4/source/iofs"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/pressly/goose/v3"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/schema"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/migrations"
)

func TestMain(m *testing.M) { pgtest.Main(m) }

// A project has saved the output of "rebase migrate --sql" once, or once more for an upgrade.
type project struct {
	schema  string
	scripts []string
}

// upgradedFrom is the version of a project's first script, if it has two.
const upgradedFrom = 20

func eachProject(t *testing.T, test func(*testing.T, project)) {
	for _, name := range []string{"rebase", "billing_jobs"} {
		s, _ := pg.NewSchema(name)
		whole := schema.Script(s, 0)
		old := harness.ScriptUpTo(t, s, upgradedFrom)
		for history, scripts := range map[string][]string{"new": {whole}, "upgrade": {old, schema.Script(s, upgradedFrom)}} {
			t.Run(name+"/"+history, func(t *testing.T) {
				t.Parallel()
				test(t, project{name, scripts})
			})
		}
	}
}

// save writes the scripts into a new directory. The pattern of the names gets the number of the script.
func (p project) save(t *testing.T, pattern string, wrap func(i int, script string) string) (dir string) {
	dir = t.TempDir()
	for i, script := range p.scripts {
		require.NoError(t, os.WriteFile(filepath.Join(dir, fmt.Sprintf(pattern, i+1)), []byte(wrap(i, script)), 0o644))
	}
	return dir
}

func asItIs(_ int, script string) string { return script }

func forGoose(_ int, script string) string {
	return "-- +goose Up\n-- +goose StatementBegin\n" + script + "-- +goose StatementEnd\n"
}

func open(t *testing.T, r *harness.Rig) *sql.DB {
	db := stdlib.OpenDB(*r.Pool.Config().ConnConfig)
	t.Cleanup(func() { require.NoError(t, db.Close()) })
	return db
}

// requireWorks requires that the owner can use the queue, and that Migrate has nothing left to do.
func requireWorks(t *testing.T, owner *harness.Rig, name string) {
	r := harness.NewRigWith(t, owner.Pool, &rebase.Options{Schema: name})
	require.Equal(t, schema.NewestVersion(), harness.Ask[int](r, `select count(*) from `+name+`.migrations`))
	require.Len(t, r.Owners(name), 1)
	require.NoError(t, r.Q.Check(t.Context()))
	require.Empty(t, r.Log.Matching("needs a repair"))
	for range 2 {
		r.Offer("t", &rebase.EnqueueOptions{IdempotencyKey: "k", Replace: true})
	}
	require.Equal(t, 1, r.Once("t", nil, harness.Succeed))
}

// newDatabase returns the rigs of a superuser, and of a role that may create schemas and tables.
func newDatabase(t *testing.T) (admin, owner *harness.Rig) {
	admin = harness.NewRigOn(t, pgtest.Empty(t))
	role := admin.Migrators()["owner"]
	admin.Exec(`grant create on schema public to ` + role)
	return admin, admin.As(role)
}

// gooseUp lets the owner apply the files up to a version, and a superuser the others.
func gooseUp(t *testing.T, files fs.FS, ownersVersion int64, options ...goose.ProviderOption) (owner *harness.Rig) {
	admin, owner := newDatabase(t)
	provider := func(r *harness.Rig) *goose.Provider {
		p, err := goose.NewProvider(goose.DialectPostgres, open(t, r), files, options...)
		require.NoError(t, err)
		return p
	}
	_, err := provider(owner).UpTo(t.Context(), ownersVersion)
	require.NoError(t, err)
	_, err = provider(admin).Up(t.Context())
	require.NoError(t, err)
	return owner
}

func TestGooseAppliesTheScriptBetweenItsAnnotations(t *testing.T) {
	t.Parallel()
	eachProject(t, func(t *testing.T, p project) {
		requireWorks(t, gooseUp(t, os.DirFS(p.save(t, "%d_rebase.sql", forGoose)), 1), p.schema)
	})
}

func TestGooseAppliesTheFiles(t *testing.T) {
	t.Parallel()
	owner := gooseUp(t, migrations.FS, upgradedFrom, goose.WithTableName("goose_rebase"), goose.WithDisableGlobalRegistry(true))
	requireWorks(t, owner, "rebase")
}

// The tool keeps its table of versions in the queue's schema, as it does if that is first in the search_path.
func TestGolangMigrateAppliesTheScriptAsItIs(t *testing.T) {
	t.Parallel()
	eachProject(t, func(t *testing.T, p project) {
		admin, owner := newDatabase(t)
		owner.Exec(`create schema ` + p.schema)
		dir := p.save(t, "%d_rebase.up.sql", asItIs)
		for _, r := range []*harness.Rig{owner, admin}[:len(p.scripts)] {
			source, err := iofs.New(os.DirFS(dir), ".")
			require.NoError(t, err)
			driver, err := migratepgx.WithInstance(open(t, r), &migratepgx.Config{SchemaName: p.schema})
			require.NoError(t, err)
			tool, err := migrate.NewWithInstance("iofs", source, "pgx", driver)
			require.NoError(t, err)
			require.NoError(t, tool.Steps(1))
			require.NoError(t, driver.Close())
		}
		requireWorks(t, owner, p.schema)
	})
}

const sqlcConfig = `
version: "2"
sql:
  - engine: postgresql
    schema: %s
    queries: query.sql
    gen:
      go: {package: db, out: db, sql_package: pgx/v5, omit_unused_structs: true}
`

func TestSqlcReadsTheScriptAfterALineThatCreatesTheSchema(t *testing.T) {
	if !harness.Long() {
		t.Skip("it builds sqlc for minutes; set REBASE_LONG")
	}
	t.Parallel()
	bin := t.TempDir()
	install := exec.CommandContext(t.Context(), "go", "install", "github.com/sqlc-dev/sqlc/cmd/sqlc@v1.31.1")
	install.Env = append(os.Environ(), "GOBIN="+bin, "CGO_ENABLED=0")
	out, err := install.CombinedOutput()
	require.NoError(t, err, string(out))

	eachProject(t, func(t *testing.T, p project) {
		p.scripts[0] = "create schema if not exists " + p.schema + ";\n" + p.scripts[0]
		gooseFiles := p.save(t, "%d_rebase.sql", forGoose)
		for _, files := range []string{gooseFiles, p.save(t, "%d_rebase.up.sql", asItIs)} {
			dir := t.TempDir()
			relative, err := filepath.Rel(dir, files)
			require.NoError(t, err)
			query := "-- name: Status :one\nselect status from " + p.schema + ".jobs where id = $1;\n"
			require.NoError(t, os.WriteFile(filepath.Join(dir, "query.sql"), []byte(query), 0o644))
			require.NoError(t, os.WriteFile(filepath.Join(dir, "sqlc.yaml"), fmt.Appendf(nil, sqlcConfig, relative), 0o644))
			generate := exec.CommandContext(t.Context(), filepath.Join(bin, "sqlc"), "generate")
			generate.Dir = dir
			out, err := generate.CombinedOutput()
			require.NoError(t, err, string(out))
			require.FileExists(t, filepath.Join(dir, "db", "query.sql.go"))
		}
		requireWorks(t, gooseUp(t, os.DirFS(gooseFiles), 1), p.schema)
	})
}
