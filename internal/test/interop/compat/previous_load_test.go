package compat

// Migrations while the producers and workers of the previous release run. The first test also measures the figures of
// docs/about/performance.md.

import (
	"bytes"
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/schema"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

var (
	oldJobs    = flag.Int("jobs", 1000, "the number of finished jobs before an upgrade under load")
	reportTime = flag.Duration("report", 0, "the minimum time for which an upgrade under load waits for a report")
)

// reportSQL locks all tables of the queue, as pg_dump does, because a migration waits only for the tables that it changes.
const reportSQL = `do $$ begin
  execute (select format('lock table %s in access share mode', string_agg('rebase.' || tablename, ', ')) from pg_tables where schemaname = 'rebase');
end $$`

// produce starts the producers. The returned function stops them, requires that no transaction has failed, and returns their output.
func produce(t *testing.T, r *harness.Rig) (stop func() string) {
	var out bytes.Buffer
	cmd := exec.CommandContext(t.Context(), build(t, previous, "produce"))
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

// The tests of this file run one at a time. Together, their producers can saturate a small machine. Transactions then
// overlap without a gap, and Migrate keeps giving way to them, as it must.
func TestAnUpgradeUnderLoadAbortsNoTransaction(t *testing.T) {
	pgtest.InCheck(t)
	r := databaseOf(t, previous)
	r.Exec(`insert into rebase.jobs (task, status, finished_at) select 'old', 'succeeded', now() from generate_series(1, $1::int)`, *oldJobs)
	start(t, build(t, previous, "worker"), r.Pool, "job")
	stop := produce(t, r)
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
	isNew := versionOf(t, previous) < schema.NewestVersion()
	if isNew && strings.Contains(schema.LockSQL(schema.NewestVersion()), string(schema.StopsReaders)) {
		require.Empty(t, migrated, "the report must make Migrate wait")
	}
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

// produceToday enqueues jobs of each task with Enqueue and with EnqueueTx. The returned function stops that, requires
// that no enqueue has failed, and returns the number of jobs.
func produceToday(t *testing.T, r *harness.Rig, tasks ...string) (stop func() int) {
	ctx := t.Context()
	opts := &rebase.EnqueueOptions{Meta: map[string]string{"producer": today}}
	enqueueTwo := func(task string) error {
		if _, err := r.Q.Enqueue(ctx, task, 0, opts); err != nil {
			return err
		}
		return pgx.BeginFunc(ctx, r.Pool, func(tx pgx.Tx) error {
			_, err := r.Q.EnqueueTx(ctx, tx, task, 0, opts)
			return err
		})
	}
	producing, cancel := context.WithCancel(ctx)
	errs := make([]error, len(tasks))
	var jobs atomic.Int64
	var producers sync.WaitGroup
	for i, task := range tasks {
		producers.Go(func() {
			for pace := time.Tick(50 * time.Millisecond); errs[i] == nil; jobs.Add(2) {
				select {
				case <-producing.Done():
					return
				case <-pace:
					errs[i] = enqueueTwo(task)
				}
			}
		})
	}
	t.Cleanup(producers.Wait)
	return func() int {
		cancel()
		producers.Wait()
		require.NoError(t, errors.Join(errs...))
		return int(jobs.Load())
	}
}

// The deploy comes before its migration. Both libraries handle the task "job", and each has another task to itself.
// Today's code has only the grants that the previous release documents.
func TestWorkersThatStartBeforeTheirMigrationWaitWhileThePreviousReleaseContinues(t *testing.T) {
	pgtest.InCheck(t)
	if versionOf(t, previous) == schema.NewestVersion() {
		t.Skip("no migration has been added since the previous release")
	}
	s, ctx := siteOf(t, previous), t.Context()
	s.As(s.owner).ApplyFiles(versionOf(t, previous), schema.NewestVersion()-1)
	for _, task := range []string{"job", "old"} {
		start(t, build(t, previous, "worker"), s.Pool, task, "LEASE=default")
	}
	stopOld := produce(t, s.Rig)
	stopNew := produceToday(t, s.As(s.user), "job", "old", "new")
	requireProgress := func(tasks ...string) {
		last := harness.Ask[int64](s.Rig, `select coalesce(max(id), 0) from rebase.jobs`)
		for _, task := range tasks {
			const succeeded = `id > $1 and task = $2 and status = 'succeeded'`
			s.Until(func() bool { return s.Count(succeeded, last, task) >= 30 }, "new jobs of %q are enqueued and run", task)
		}
	}

	var calls atomic.Int64
	count := func(context.Context, *rebase.Job) error { calls.Add(1); return nil }
	var deployed []*rebase.Worker
	for range 2 {
		service := s.As(s.user)
		w := service.Worker(nil)
		w.Register("job", count, nil)
		w.Register("new", count, &rebase.TaskOptions{Version: 1})
		service.Start(w)
		deployed = append(deployed, w)
	}
	for _, w := range deployed {
		s.Until(func() bool { return strings.Contains(fmt.Sprint(w.Ready(ctx)), "rebase migrate") }, "Ready names the command")
	}
	requireProgress("job", "old")
	for _, w := range deployed {
		require.ErrorContains(t, w.Ready(ctx), "rebase migrate")
		require.NoError(t, w.Live())
	}
	require.Positive(t, s.Count(`task = 'new'`))
	require.Zero(t, s.Count(`task = 'new' and (status <> 'pending' or runs > 0 or attempts > 0)`))
	require.Zero(t, calls.Load())

	s.migrate()
	for _, w := range deployed {
		s.Until(func() bool { return w.Ready(ctx) == nil }, "the worker begins by itself")
	}
	requireProgress("job", "old", "new")

	stopOld()
	require.Equal(t, stopNew(), s.Count(`meta ->> 'producer' = $1`, today))
	s.Until(func() bool { return harness.Unfinished(t, s.Pool) == 0 }, "all jobs end")
	require.Zero(t, s.Count(`status <> 'succeeded' or attempts <> 1 or history is not null`))
}
