package listing_test

// Listings by IDs and by Parent.

import (
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// fillChildren makes n children of a job that does not exist. Their states and times are not in the order of their ids.
func fillChildren(r *harness.Rig, n int) (parent int64, ids []int64) {
	r.Exec(`insert into rebase.jobs (task, lane, run_at, crashes, status, dead, finished_at)
		select 't', 'l' || i % 3, now() - i % 11 * interval '1 s', (i % 7 = 0)::int, (array['failed', 'succeeded', 'pending', 'pending'])[i % 4 + 1], i % 4 = 0,
			case when i % 4 < 2 then now() - i % 13 * interval '1 s' end
		from generate_series(1, $1::int) i`, n)
	r.Exec(`insert into rebase.details (id, parent) select id, 1000000 from rebase.jobs`)
	return 1000000, harness.Ask[[]int64](r, `select array_agg(id order by id % 10) from rebase.jobs`)
}

func TestListingsByIDsAndByParentHaveTheOrderOfOtherListings(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	parent, ids := fillChildren(r, 600)
	r.EnqueueMany("other", 3, nil)
	for _, f := range []rebase.Filter{{}, {Lane: "l1"}, {Status: rebase.StatusPending}, {Status: rebase.StatusFailed}, {FinishedBefore: time.Now().Add(time.Hour)}} {
		for _, f.Newest = range []bool{false, true} {
			byTask, byIDs, byParent := f, f, f
			byTask.Task, byIDs.IDs, byParent.Parent = "t", rebase.IDs(append(ids, ids[0], 999999)...), parent
			want := r.Listed(byTask)
			for _, members := range []rebase.Filter{byIDs, byParent} {
				var got []int64
				members.Limit = 30
				for j, err := range r.Q.Jobs(t.Context(), members) {
					require.NoError(t, err)
					got, members.Cursor = append(got, j.ID), j.Cursor()
				}
				members.Limit = 0
				require.Equal(t, want, append(got, r.Listed(members)...), "%+v", f)
			}
		}
	}
}

func TestListingsByIDsAndByParentHandleEachJobAFewTimes(t *testing.T) {
	pgtest.InCheck(t)
	pgtest.Alone(t)
	const n = 6000
	r := harness.NewRig(t)
	parent, ids := fillChildren(r, n)
	sent := 0
	traced := r.TracingRounds(func(_ *pgx.Conn, round []*pgx.QueuedQuery) {
		for _, arg := range round[2].Arguments {
			list, _ := arg.([]int64)
			sent += len(list)
		}
	})
	work := func() int {
		traced.Exec(`select pg_stat_force_next_flush()`)
		return sent + harness.Ask[int](traced, `select sum(idx_tup_read)::int from pg_stat_user_indexes where schemaname = 'rebase'`)
	}
	for _, f := range []rebase.Filter{{Parent: parent}, {IDs: rebase.IDs(ids...)}, {Parent: parent, Status: rebase.StatusPending}, {IDs: rebase.IDs(ids...), Status: rebase.StatusPending}} {
		before := work()
		listed := len(traced.Listed(f))
		each := float64(work()-before) / n
		t.Logf("%.1f ids and index entries for each job", each)
		require.Less(t, each, 10.0, "reading all members for each page costs 30")
		require.Equal(t, r.Count(`$1 in ('', status)`, string(f.Status)), listed)
	}
}
