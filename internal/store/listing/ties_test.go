package listing_test

// Listings of jobs that one transaction has ended, and that therefore have the same time.

import (
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// listedByCursors lists the jobs with one call for each page, as the command line does.
func listedByCursors(r *harness.Rig, f rebase.Filter, page int) []int64 {
	ids := []int64{}
	f.Limit = page
	for before := -1; before < len(ids); {
		before = len(ids)
		for j, err := range r.Q.Jobs(r.T.Context(), f) {
			require.NoError(r.T, err)
			ids = append(ids, j.ID)
			f.Cursor = j.Cursor()
		}
	}
	return ids
}

// Three times alternate, so their jobs are near each other, far apart, and in two distant groups.
func TestTiedJobsAreListedInTheOrderOfTheirIDsWhereverTheseAre(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	r.Exec(`insert into rebase.jobs (task, status, dead, payload, finished_at)
		select 't' || i % 3, case when i % 5 = 0 then 'cancelled' else 'failed' end, i % 5 <> 0, to_jsonb(i),
			'2026-01-01Z'::timestamptz + case when i % 7 = 0 then 1 when i not between 150 and 1350 then 2 else 3 end * interval '1 s'
		from generate_series(1, 1500) i`)
	for where, f := range map[string]rebase.Filter{
		`dead`:                               {Status: rebase.StatusFailed},
		`not dead`:                           {Status: rebase.StatusCancelled},
		`dead and task = 't1'`:               {Status: rebase.StatusFailed, Task: "t1"},
		`dead and payload::text like '%13%'`: {Status: rebase.StatusFailed, PayloadContains: "13"},
	} {
		for order, newest := range map[string]bool{`finished_at, id`: false, `finished_at desc, id desc`: true} {
			f.Newest = newest
			want := harness.List[int64](r, `select id from rebase.jobs where `+where+` order by `+order)
			require.Equal(t, want, r.Listed(f), "%+v", f)
			require.Equal(t, want, listedByCursors(r, f, 40), "%+v", f)
		}
		requireCountOfListing(r, f)
	}
}

func TestAListingReadsEachTiedJobAFewTimes(t *testing.T) {
	pgtest.InCheck(t)
	pgtest.Alone(t)
	const n = 10_000
	r := harness.NewRigOn(t, pgtest.NewWith(t, func(c *pgxpool.Config) { c.MaxConns = 1 }))
	r.StopAutovacuum()
	r.Exec(`insert into rebase.jobs (task, status, dead, finished_at)
		select 't', (array['failed', 'cancelled'])[i % 2 + 1], i % 2 = 0, now() from generate_series(1, 2 * $1::int) i`, n)
	read := func() int {
		r.Exec(`select pg_stat_force_next_flush()`)
		return harness.Ask[int](r, `select sum(idx_tup_read)::int from pg_stat_user_indexes where schemaname = 'rebase' and relname = 'jobs'`)
	}
	requireCheap := func(what string, want int, list func() []int64) {
		before := read()
		require.Len(t, list(), want, what)
		each := float64(read()-before) / float64(want)
		t.Logf("%s: %.1f index entries for each job", what, each)
		require.Less(t, each, 12.0, "%s: reading all jobs for each page costs 50", what)
	}
	dead := rebase.Filter{Status: rebase.StatusFailed}
	requireCheap("dead letters", n, func() []int64 { return r.Listed(dead) })
	requireCheap("by cursors", n, func() []int64 { return listedByCursors(r, dead, 200) })
	requireCheap("the newest first", n, func() []int64 { return r.Listed(rebase.Filter{Status: rebase.StatusCancelled, Newest: true}) })
	requireCheap("both indexes", 2*n, func() []int64 { return r.Listed(rebase.Filter{FinishedAfter: hour(0), Newest: true}) })
}
