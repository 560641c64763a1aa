package reaper_test

// Running rows that no claim lists, as a restore of one table without the other leaves them,
// would run indefinitely. They are put back, but no row that a worker holds is.

import (
	"fmt"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/internal/test/stepper"
	"github.com/rebasejobs/rebase/internal/upkeep/reaper"
)

// orphan makes a running row without a claim.
func orphan(d *harness.Rig, crashes int, lockedUntil string) int64 {
	d.T.Helper()
	return harness.Ask[int64](d, `insert into rebase.jobs (task, status, fence, attempts, runs, crashes, locked_by, locked_until, started_at)
		values ('t', 'running', 77, 1, 1, $1, 'gone', `+lockedUntil+`, now()) returning id`, crashes)
}

// adopts puts orphans into the ledger, and takes them back when their minute is over.
func adopts(d *harness.Rig, t *testing.T, s *stepper.Stepper) {
	require.NoError(t, s.Orphans(t.Context()))
	d.Exec(`update rebase.claims set locked_until = now() - interval '1 s' where token = 77`)
	require.NoError(t, s.Reap())
}

func TestOrphansArePutBackAndNothingElse(t *testing.T) {
	t.Parallel()
	d := harness.NewRig(t)
	found := []int64{orphan(d, 0, "now() - interval '2 min'"), orphan(d, 0, "null"), orphan(d, 2, "now() - interval '2 min'"), orphan(d, 1, "null")}
	kept := []int64{orphan(d, 1, "now() + interval '1 min'"), d.Offer("t", nil).ID, d.Offer("t", nil).ID, d.Offer("t", nil).ID}
	d.Claimed(kept[1])
	d.Claimed(kept[2])
	d.Exec(`update rebase.jobs set locked_until = now() - interval '1 hour' where id = any($1)`, kept[1:3])
	d.Exec(`update rebase.jobs set crashes = 1 where id = $1`, kept[2])
	before := harness.List[string](d, `select j::text from rebase.jobs j where id = any($1) order by id`, kept)

	s := stepper.NewStepper(t.Context(), rebase.NewWorker(d.Q, nil))
	t.Cleanup(s.Close)
	adopts(d, t, s)
	require.Equal(t, found, harness.List[int64](d, `select id from rebase.jobs
		where status = 'pending' and fence = 0 and attempts = least(crashes, 1) and locked_until is null and history is not null order by id`))
	require.Equal(t, []int{0, 0, 3, 2}, harness.List[int](d, `select crashes::int from rebase.jobs where id = any($1) order by id`, found))
	require.Equal(t, before, harness.List[string](d, `select j::text from rebase.jobs j where id = any($1) order by id`, kept))
	adopts(d, t, s)
	require.Equal(t, before, harness.List[string](d, `select j::text from rebase.jobs j where id = any($1) order by id`, kept))
}

// One that was at its last attempt has failed for good, as with the reaper; one that had
// not begun gets its attempt back. A history that is none is left as it is.
func TestAnOrphanGetsNoMoreAttemptsThanItHas(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	d := harness.NewRigOn(t, r.Pool)
	last := []int64{orphan(d, 0, "null"), orphan(d, 1, "null")}
	ahead, odd := orphan(d, 0, "null"), orphan(d, 0, "null")
	d.Exec(`update rebase.jobs set max_attempts = 1`)
	d.Exec(`update rebase.jobs set started_at = null where id = $1`, ahead)
	d.Exec(`update rebase.jobs set history = '7' where id = $1`, odd)
	w := r.Worker(nil)
	s := stepper.NewStepper(t.Context(), w)
	t.Cleanup(s.Close)
	adopts(d, t, s)
	for _, id := range append(last, odd) {
		require.Equal(t, rebase.StatusFailed, d.Status(id))
		require.Len(t, r.Log.Matching("ERROR rebase: job failed for good", fmt.Sprint("job_id=", id, " ")), 1)
	}
	j := r.Job(last[0])
	require.Equal(t, 1, j.Attempts)
	require.NotNil(t, j.FinishedAt)
	require.Len(t, j.History, 1)
	require.Equal(t, []any{1, "gone", "crashed"}, []any{j.History[0].Attempt, j.History[0].Worker, j.History[0].Outcome})
	j = r.Job(ahead)
	require.Equal(t, []any{rebase.StatusPending, 0}, []any{j.Status, j.Attempts})
}

// Page by page: an orphan after two pages of jobs is found.
func TestOrphansAreFoundBehindManyJobs(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	d := harness.NewRig(t)
	d.Exec(`insert into rebase.jobs (task, run_at) select 'a', now() + interval '1 day' from generate_series(1, 45000)`)
	id := orphan(d, 0, "null")
	s := stepper.NewStepper(t.Context(), rebase.NewWorker(d.Q, nil))
	t.Cleanup(s.Close)
	adopts(d, t, s)
	require.Equal(t, rebase.StatusPending, d.Status(id))
}

// The rows of future jobs would displace the application's pages from the cache.
func TestTheSearchForOrphansReadsNoRowOfAFutureJob(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	d := harness.NewRig(t)
	d.Exec(`insert into rebase.jobs (task, lane, run_at) select 't', 'l' || i % 500, now() + interval '1 day' from generate_series(1, 3000) i`)
	id := orphan(d, 0, "null")
	plan := searchPage(t, d, 20_000)
	require.Less(t, plan.Hit+plan.Read, 100, plan.Text(0))
	require.Equal(t, []int64{id}, harness.List[int64](d, `select unnest(ids) from rebase.claims`))
}

// A page has 2,000 entries. Its last one is an orphan, and so is the next entry, which belongs to the next page.
func TestTheSearchForOrphansReadsABacklogCheaplyAndStopsAtTheEndOfThePage(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	for name, c := range map[string]struct {
		lane, runAt string
		buffers     int
	}{
		"a backlog":         {`'l'`, `now()`, 150},
		"scattered rows":    {`'l' || i % 200`, `now()`, 2150},
		"among future jobs": {`'l' || i / 4`, `now() + i % 200 * interval '1 day'`, 100},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := harness.NewRig(t)
			d.Exec(`insert into rebase.jobs (task, lane, run_at) select 'a', ` + c.lane + `, ` + c.runAt + ` from generate_series(1, 1999) i`)
			last := orphan(d, 0, "null")
			orphan(d, 0, "null")
			d.Exec(`insert into rebase.jobs (task, lane) select 'z', 'l' || i % 200 from generate_series(1, 1000) i`)
			plan := searchPage(t, d, 2000)
			require.Less(t, plan.Hit+plan.Read, c.buffers, plan.Text(0))
			require.Equal(t, []int64{last}, harness.List[int64](d, `select unnest(ids) from rebase.claims`))
		})
	}
}

// searchPage vacuums the table, searches its first page, and returns the plan.
func searchPage(t *testing.T, d *harness.Rig, size int) *harness.PlanNode {
	t.Helper()
	d.Until(func() bool { // a transaction of another test can keep the vacuum from marking the pages
		d.Exec(`vacuum analyze rebase.jobs`)
		return harness.Ask[bool](d, `select relallvisible = relpages from pg_class where oid = 'rebase.jobs'::regclass`)
	}, "all pages are visible")

	tx := d.Begin(pgx.TxOptions{})
	_, err := tx.Exec(t.Context(), pg.WorkerSettings, "60000")
	require.NoError(t, err)
	var found []struct{ Plan *harness.PlanNode }
	explain := "explain (analyze, buffers, format json) " + reaper.Statements["adoptSQL"]
	require.NoError(t, tx.QueryRow(t.Context(), explain, "", "", "-infinity", 0, size).Scan(&found))
	require.NoError(t, tx.Commit(t.Context()))
	return found[0].Plan
}

// A row that another session has locked is left for the next hour.
func TestAnOrphanThatIsLockedIsNotWaitedFor(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	d := harness.NewRigOn(t, r.Pool)
	ids := []int64{orphan(d, 0, "null"), orphan(d, 1, "null")}
	release := r.Hold(ids[0])
	s := stepper.NewStepper(t.Context(), rebase.NewWorker(d.Q, nil))
	t.Cleanup(s.Close)
	adopts(d, t, s)
	require.Equal(t, rebase.StatusRunning, d.Status(ids[0]))
	require.Equal(t, rebase.StatusPending, d.Status(ids[1]))
	release()
	adopts(d, t, s)
	require.Equal(t, rebase.StatusPending, d.Status(ids[0]))
}
