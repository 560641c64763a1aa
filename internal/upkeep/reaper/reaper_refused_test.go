package reaper_test

import (
	"context"
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// These tests show how a reaper treats jobs that the database refuses to take back: they stay,
// they are reported and tried again, and they hold up no other job.

// deadClaim makes one claim of n jobs whose worker died; of those for which where holds the update is
// refused, after a while.
func deadClaim(r *harness.Rig, task string, n int, where, code string) {
	r.T.Helper()
	r.EnqueueMany(task, n, nil)
	r.Exec(`update rebase.jobs j set status = 'running', attempts = 1, runs = 1, fence = 1000000, locked_by = 'gone',
		locked_until = now() - interval '1 min', started_at = now() - interval '2 min'`)
	r.Exec(`insert into rebase.claims (token, locked_until, lease, worker, ids)
		select fence, now() - interval '1 min', interval '3 s', 'gone', array_agg(id) from rebase.jobs group by fence`)
	r.Exec(fmt.Sprintf(`create function poison() returns trigger language plpgsql as $$ begin
		if new.%s and new.status = 'pending' and old.status = 'running' then perform pg_catalog.pg_sleep(0.02); raise exception 'no' using errcode = '%s'; end if; return new; end $$`, where, code))
	r.Exec(`create trigger poison before update on rebase.jobs for each row execute function poison()`)
}

// A job that can't be taken back keeps none of its claim's others. It is reported once, and
// comes back when the table accepts it.
func TestAJobThatCannotBeTakenBackKeepsNoOther(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	deadClaim(r, "dead", 300, "id in (7, 8, 200)", "P0001")
	s := r.Stepper()
	require.Greater(t, r.ReapAll(s), 1, "it takes turns")
	require.Equal(t, []int64{7, 8, 200}, harness.Ask[[]int64](r, "select array_agg(id order by id) from rebase.jobs where status = 'running'"))
	require.Equal(t, 297, r.Count("status = 'pending' and attempts = 0 and crashes = 0 and fence = 0"))
	require.Equal(t, 1, harness.Ask[int](r, "select count(*)::int from rebase.claims"), "the ledger still lists them")
	r.ReapAll(s)
	for _, id := range []int{7, 8, 200} {
		require.Len(t, r.Log.Matching("ERROR", "taking back a job failed", fmt.Sprintf("job_id=%d ", id)), 1)
	}
	r.Exec("drop trigger poison on rebase.jobs")
	r.ReapAll(s)
	require.Equal(t, 300, r.Count("status = 'pending' and runs = 1"))
	require.Zero(t, harness.Ask[int](r, "select count(*)::int from rebase.claims"))
}

// When that job is fixed while the others of its claim are taken back, the claim is removed
// with it.
func TestAClaimThatWasTakenBackByPartsIsDeleted(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	deadClaim(r, "dead", 64, "id = 64", "P0001")
	r.Exec(`alter function poison() rename to poison1`)
	r.Exec(`create sequence tries`) // a nextval outlives the transaction
	r.Exec(`create function poison() returns trigger language plpgsql as $$ begin
		if new.id = 64 and nextval('public.tries') <= 3 then raise exception 'no'; end if; return new; end $$`)
	r.Exec(`create or replace trigger poison before update on rebase.jobs for each row execute function poison()`)
	r.ReapAll(r.Stepper())
	require.Zero(t, r.Count("status = 'running'"))
	require.Zero(t, harness.Ask[int](r, "select count(*)::int from rebase.claims"))
	require.Empty(t, r.Log.Matching("taking back"))
}

// If the database refuses all jobs, no reaper tries each job of each claim. It reports the
// claim instead.
func TestAClaimOfWhichAllIsRefusedIsLeftForTheNextReap(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	deadClaim(r, "dead", 300, "id > 0", "P0001")
	r.Exec(`create sequence tries`)
	r.Exec(`create function counts() returns trigger language plpgsql as $$ begin perform nextval('public.tries'); return null; end $$`)
	r.Exec(`create trigger counts before update on rebase.jobs for each statement execute function counts()`)
	s := r.Stepper()
	r.ReapAll(s)
	require.Equal(t, 300, r.Count("status = 'running'"))
	require.Less(t, harness.Ask[int](r, "select last_value::int from tries"), 60)
	require.Len(t, r.Log.Matching("ERROR", "taking back the jobs of a claim failed"), 1)
	require.Empty(t, r.Log.Matching("job_id="))
	r.Exec("drop trigger poison on rebase.jobs")
	r.ReapAll(s)
	require.Zero(t, r.Count("status = 'running'"))
}

// RunOnce takes the others back as well, and ends.
func TestRunOnceTakesBackByParts(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	for _, code := range []string{"P0001", "08001"} { // the latter as if in an outage
		t.Run(code, func(t *testing.T) {
			t.Parallel()
			r := harness.NewRig(t)
			deadClaim(r, "x", 20, "id = 3", code)
			r.Once("x", &harness.SteadyLease, func(context.Context, *rebase.Job) error { return nil })
			require.Equal(t, 1, r.Count("status = 'running'"))
			require.Len(t, r.Log.Matching("ERROR", "taking back a job failed", "job_id=3 "), 1)
		})
	}
}
