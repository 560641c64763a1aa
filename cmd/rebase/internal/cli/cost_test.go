package cli_test

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
)

// The cost of the commands that only read. PostgreSQL counts the rows that it reads, which does not depend on the machine.
// With REBASE_LONG=1, a test also logs the times with ten million rows.

// looks are the commands that only read, with typical arguments.
func looks() [][]string {
	return [][]string{
		{"health"}, {"stats"}, {"watch", "--count", "1"}, {"show", "1"}, {"schedules"}, {"list"},
		{"list", "--status", "failed"}, {"list", "--status", "running"}, {"list", "--status", "pending", "--task", "live3"}, {"list", "--status", "succeeded"},
		{"list", "--status", "succeeded", "--finished-after", "10m"}, {"list", "--finished-after", "10m"}, {"list", "--status", "all"},
		{"cancel", "--task", "live3", "--dry-run"}, {"run-now", "--task", "live3", "--dry-run"},
		{"list", "--status", "failed", "--task", "old0"}, {"redrive", "--dry-run", "--limit", "100"}, {"purge", "--older-than", "365d", "--dry-run"},
		{"__complete", "pause", ""},
	}
}

// history inserts finished jobs, of which one in 2,000 is a dead letter, and unfinished jobs. The newest job ended a minute
// ago.
func (d *desk) history(finished, live int) {
	d.exec(`insert into rebase.jobs (task, status, dead, finished_at, run_at, created_at)
		select 'old' || i % 10, case when i % 2000 = 0 then 'failed' else 'succeeded' end, i % 2000 = 0, t, t, t
		from generate_series(1, $1::int) i cross join lateral (select now() - interval '1 minute' - ($1 - i) * interval '100 ms' as t) x`, finished)
	d.exec(`insert into rebase.jobs (task, run_at) select 'live' || i % 20, now() + (i % 200 - 100) * interval '1 s' from generate_series(1, $1::int) i`, live)
}

// readings returns the number of rows that were read from rebase.jobs, in scans and by indexes. Sessions report their
// numbers when they end, so it waits for all of them.
func (d *desk) readings() (scans, rows int) {
	d.t.Helper()
	d.until("no session of a command is left", func() bool {
		var n int
		require.NoError(d.t, d.pool.QueryRow(d.t.Context(), `select count(*) from pg_stat_activity where datname = current_database() and application_name = 'rebase'`).Scan(&n))
		return n == 0
	})
	err := d.pool.QueryRow(d.t.Context(), `select t.seq_scan, coalesce(t.seq_tup_read, 0) + sum(i.idx_tup_read)
		from pg_stat_user_tables t join pg_stat_user_indexes i using (relid)
		where t.relid = 'rebase.jobs'::regclass group by 1, t.seq_tup_read`).Scan(&scans, &rows)
	require.NoError(d.t, err)
	return scans, rows
}

// No command scans the table, or reads more index entries than it prints and counts.
func TestLookingReadsNoHistory(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	d.history(100_000, 400)
	d.exec(`vacuum analyze rebase.jobs`)
	var dear []string
	for _, args := range looks() {
		scans, rows := d.readings()
		require.Contains(t, []int{0, 7}, d.run(args...).code, args)
		scansAfter, rowsAfter := d.readings()
		t.Logf("%6d rows  %v", rowsAfter-rows, args)
		limit := 8000 // of 100,000
		if args[0] == "watch" {
			limit += 20_000 // this command searches for the newest ids
		}
		if scans != scansAfter || rowsAfter-rows >= limit {
			dear = append(dear, fmt.Sprint(args, " reads ", rowsAfter-rows, " rows, scans ", scansAfter-scans))
		}
	}
	require.Empty(t, dear)
}

// With ten million finished and 100,000 unfinished jobs, no command reads a tenth of the table.
func TestLookingReadsLittleOfTenMillionRows(t *testing.T) {
	if os.Getenv("REBASE_LONG") == "" {
		t.Skip("takes minutes: set REBASE_LONG=1")
	}
	d := newDesk(t)
	// Creating the indexes afterwards has the same result in a tenth of the time.
	d.exec(`drop index rebase.jobs_unfinished, rebase.jobs_reaped, rebase.jobs_key, rebase.jobs_finished_at, rebase.jobs_dead`)
	began := time.Now()
	d.history(10_000_000, 100_000)
	d.exec(`create index jobs_unfinished on rebase.jobs (task, lane, run_at, id) where finished_at is null and crashes = 0`)
	d.exec(`create index jobs_reaped on rebase.jobs (task, lane, run_at, id) where finished_at is null and crashes <> 0`)
	d.exec(`create unique index jobs_key on rebase.jobs (task, key_hash) where finished_at is null and key_hash is not null`)
	d.exec(`create index jobs_finished_at on rebase.jobs (finished_at) where finished_at is not null and not dead`)
	d.exec(`create index jobs_dead on rebase.jobs (finished_at) include (task) where dead`)
	d.exec(`vacuum analyze rebase.jobs`)
	d.exec(`select pg_stat_force_next_flush()`) // building the indexes has read the table
	t.Logf("filled in %v", time.Since(began).Round(time.Second))
	require.NoError(t, d.q.SetSchedule(t.Context(), rebase.Schedule{ID: "report", Cron: "@daily", Task: "make-report"}))
	for _, args := range looks() {
		_, before := d.readings()
		began := time.Now()
		require.Contains(t, []int{0, 7}, d.run(args...).code, args)
		t.Logf("%v %v", time.Since(began), args)
		_, after := d.readings()
		require.Less(t, after-before, 1_000_000, "%v", args)
	}
}

// The table needs only a part of each payload, but scripts need all of it.
func TestAListInJSONHasWholePayloads(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	long := strings.Repeat("frame ", 1000) + "end"
	d.exec(`insert into rebase.jobs (task, payload) values ('video', to_jsonb($1::text))`, long)
	require.Contains(t, d.run("list", "--json").out, long)
	require.Contains(t, d.run("list", "--payload", "end").out, `frame end"`)
}
