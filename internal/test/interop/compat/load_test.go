package compat

// An upgrade while the release's producers and a worker run, and a report is open. The test also measures the figures of docs/about/performance.md.

import (
	"bytes"
	"flag"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

var (
	oldJobs    = flag.Int("jobs", 1000, "the number of finished jobs before an upgrade under load")
	reportTime = flag.Duration("report", 0, "the minimum time for which an upgrade under load waits for a report")
)

// reportSQL also reads rebase.keys, because some upgrades do not wait for readers of rebase.jobs.
const reportSQL = `do $$ begin
  perform count(*) from rebase.jobs;
  if to_regclass('rebase.keys') is not null then perform count(*) from rebase.keys; end if;
end $$`

// versionOf returns the version of a release's schema.
func versionOf(t testing.TB, release string) int {
	migrations, err := fs.Glob(released(t, release), "migrations/*.sql")
	require.NoError(t, err)
	return len(migrations)
}

// databaseOf returns an empty database with the schema of a release.
func databaseOf(t *testing.T, release string) *harness.Rig {
	r := harness.NewRigOn(t, pgtest.Empty(t))
	r.MigrateTo(versionOf(t, release))
	return r
}

// produce starts the producers. The returned function stops them, requires that no transaction has failed, and returns their output.
func produce(t *testing.T, r *harness.Rig, release string) (stop func() string) {
	var out bytes.Buffer
	cmd := exec.CommandContext(t.Context(), build(t, release, "produce"))
	cmd.Env = append(os.Environ(), "DATABASE_URL="+pgtest.URL(t, r.Pool))
	cmd.Stdout = &out
	cmd.Stderr = t.Output()
	in, err := cmd.StdinPipe()
	require.NoError(t, err)
	require.NoError(t, cmd.Start())
	t.Cleanup(func() { _ = cmd.Wait() }) // if the test fails before it calls stop
	return func() string {
		require.NoError(t, in.Close())
		require.NoError(t, cmd.Wait())
		return out.String()
	}
}

// summary describes the transactions that began between two times.
func summary(t *testing.T, output string, from, to time.Time) string {
	var n int
	var longest time.Duration
	for line := range strings.Lines(output) {
		var began, ended int64
		_, err := fmt.Sscan(line, &began, &ended)
		require.NoError(t, err)
		if began >= from.UnixNano() && began <= to.UnixNano() {
			n++
			longest = max(longest, time.Duration(ended-began))
		}
	}
	return fmt.Sprintf("%d transactions, the longest %v", n, longest.Round(time.Millisecond))
}

// The upgrades run one at a time. Together, their producers can saturate a small machine. Transactions then overlap
// without a gap, and Migrate keeps giving way to them, as it must.
func TestAnUpgradeUnderLoadAbortsNoTransaction(t *testing.T) {
	pgtest.InCheck(t)
	for _, release := range releasesSince(firstRelease) {
		t.Run(release, func(t *testing.T) { upgradeUnderLoad(t, release) })
	}
}

func upgradeUnderLoad(t *testing.T, release string) {
	r := databaseOf(t, release)
	r.Exec(`insert into rebase.jobs (task, status, finished_at) select 'old', 'succeeded', now() from generate_series(1, $1::int)`, *oldJobs)
	start(t, build(t, release, "worker"), r.Pool, "job")
	stop := produce(t, r, release)
	requireProgress := func() {
		last := harness.Ask[int64](r, `select max(id) from rebase.jobs`)
		r.Until(func() bool { return r.Count(`id > $1 and status = 'succeeded'`, last) >= 30 }, "new jobs are enqueued and run")
	}
	requireProgress()
	report := r.Begin(pgx.TxOptions{})
	_, err := report.Exec(t.Context(), reportSQL)
	require.NoError(t, err)

	began := time.Now()
	migrated := make(chan error, 1)
	go func() { migrated <- r.Q.Migrate(t.Context()) }()
	session := fmt.Sprintf("session %d ", report.Conn().PgConn().PID())
	r.Until(func() bool { return len(migrated) > 0 || len(r.Log.Matching(session)) > 0 }, "Migrate ends, or waits for the report")
	waiting := harness.Ask[time.Time](r, `select greatest(max(applied_at), $1) from rebase.migrations`, began)
	requireProgress()
	harness.Pause(*reportTime)
	reported := time.Now()
	require.NoError(t, report.Commit(t.Context()))
	require.NoError(t, harness.Await(t, migrated))
	rest := time.Since(reported).Round(time.Millisecond)
	requireProgress()

	output := stop()
	r.Until(func() bool { return harness.Unfinished(t, r.Pool) == 0 }, "all jobs end")
	require.Zero(t, r.Count(`status <> 'succeeded'`))
	t.Logf("while Migrate waited: %s; in all: %s; it ended %v after the report",
		summary(t, output, waiting, reported), summary(t, output, began, time.Now()), rest)
}
