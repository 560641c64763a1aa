package safeguards

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/store/details"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/stepper"
)

// Guarantees 2, 3, 4, 5, 10 and 14. Each row begins with the job 1, which has not started, and which the claim 77 of
// the worker w holds with an expired lease.
func TestTheStatementsOfWorkersChangeOnlyWhatIsTheirs(t *testing.T) {
	t.Parallel()
	statements := stepper.Statements()
	statements["resultTxSQL"] = details.ResultTxSQL
	tokens, ids := []int64{77}, []int64{1}
	const restarted = `update rebase.jobs set status = 'pending', fence = 0, locked_until = now() + interval '1 hour',
		history = '[{"fence": 77, "run": 0}]';`
	const stillWaits = `select locked_until is not null from rebase.jobs`
	rows := []struct {
		harm      string
		given     string
		open      string // runs in a transaction for which the statement must not wait
		statement string
		args      []any
		want      string // a query that returns true afterwards
	}{
		{harm: "a job that never ran becomes a dead letter", statement: "reapSQL", args: []any{tokens, ids, 0},
			given: `update rebase.jobs set max_attempts = 1`,
			want:  `select status = 'pending' and attempts = 0 from rebase.jobs`},
		{harm: "the reaper moves the end of a valid lease", statement: "clampSQL",
			given: `update rebase.claims set locked_until = now() + interval '10 s'`,
			want:  `select locked_until <= now() + interval '10 s' from rebase.claims`},
		{harm: "a worker trusts a lease that Reclaim has ended", statement: "renewClaimsSQL", args: []any{tokens, "1 hour", false},
			given: `update rebase.claims set lease = '0'`,
			want:  `select locked_until <= now() from rebase.claims`},
		{harm: "a running job loses its claim", statement: "emptyClaimsSQL", args: []any{tokens, 0},
			want: `select count(*) = 1 from rebase.claims`},
		{harm: "a restarted job overlaps with its old attempt", statement: "emptyClaimsSQL", args: []any{tokens, 0},
			given: restarted, want: stillWaits},
		{harm: "a locked claim stops the reaper", statement: "emptyClaimsSQL", args: []any{tokens, 0},
			given: `delete from rebase.jobs`, open: `select from rebase.claims for update`,
			want: `select count(*) = 1 from rebase.claims`},
		{harm: "a job that waits for a retry gets a claim", statement: "adoptSQL", args: []any{"", "", "-infinity", 0, 10},
			given: `update rebase.jobs set status = 'pending', fence = -77`,
			want:  `select count(*) = 1 from rebase.claims`},
		{harm: "a live worker has no time to renew an adopted claim", statement: "adoptSQL",
			args:  []any{"", "", "-infinity", 0, 10},
			given: `delete from rebase.claims`,
			want:  `select locked_until > now() from rebase.claims`},
		{harm: "no reaper finds a job whose result a failover has lost", statement: "overSQL",
			args: []any{tokens, "2000-01-01"}, want: `select count(*) = 1 from rebase.claims`},
		{harm: "a locked claim delays results", statement: "overSQL", args: []any{tokens, nil},
			given: `delete from rebase.jobs`, open: `select from rebase.claims for update`,
			want: `select count(*) = 1 from rebase.claims`},
		{harm: "a short RateLimited ends a long one", statement: "holdLaneSQL",
			args:  []any{[]string{"t"}, []string{""}, []string{"1 s"}},
			given: `insert into rebase.limits (task, held_until) values ('t', now() + interval '1 hour')`,
			want:  `select held_until > now() + interval '30 minutes' from rebase.limits`},
		{harm: "an old RateLimited deletes an operator's limit", statement: "unheldSQL",
			given: `insert into rebase.limits (task, slots, held_until) values ('t', 1, now() - interval '1 day')`,
			want:  `select count(*) = 1 from rebase.limits`},
		{harm: "a lane gets a full bucket too early", statement: "sweepBucketsSQL", args: []any{10},
			given: `insert into rebase.lane_buckets values ('t', 'l', now() + interval '1 hour')`,
			want:  `select count(*) = 1 from rebase.lane_buckets`},
		{harm: "the sweep deletes a bucket that a claim is using", statement: "sweepBucketsSQL", args: []any{10},
			given: `insert into rebase.lane_buckets values ('t', 'l', now() - interval '1 hour')`,
			open:  `update rebase.lane_buckets set full_at = now() + interval '1 hour'`,
			want:  `select count(*) = 1 from rebase.lane_buckets`},
		{harm: "a retry after CompleteTx resumes from the checkpoint", statement: "resultTxSQL", args: []any{1, nil},
			given: `insert into rebase.details (id, saved) values (1, '1')`,
			want:  `select saved is null from rebase.details`},
	}
	r := harness.NewRig(t)
	begin := func(r *harness.Rig, given string) {
		r.Exec(`delete from rebase.jobs; delete from rebase.claims; delete from rebase.limits; delete from rebase.lane_buckets;
			insert into rebase.jobs (id, task, status, fence, attempts) values (1, 't', 'running', 77, 1);
			insert into rebase.claims (token, locked_until, lease, worker, ids) values (77, now(), '1 minute', 'w', '{1}');` + given)
	}
	for _, row := range rows {
		runRow(r, row.harm, func(r *harness.Rig) {
			begin(r, row.given)
			require.Contains(r.T, statements, row.statement)
			waited, err := commitWhenMet(r, openChange(r, row.open), func() error {
				return queuePool(r).Trip(t.Context(), pg.Statement{SQL: statements[row.statement], Args: row.args})
			})
			require.NoError(r.T, err)
			require.False(r.T, waited, "the statement waits for a locked row")
			require.True(r.T, harness.Ask[bool](r, row.want), row.harm)
		})
	}

	// These statements select the jobs that a worker takes back or gives back.
	runRow(r, "after a failover, a worker gives back the jobs of others", func(r *harness.Rig) {
		begin(r, "")
		count := `select count(*) from (` + queuePool(r).Schema.SQL(statements["mineSQL"]) + `) x`
		require.Equal(r.T, 1, harness.Ask[int](r, count, "w"))
		require.Zero(r.T, harness.Ask[int](r, count, "v"))
	})
	for name, given := range map[string]string{
		"time before the end of the lease counts against a live worker": `
			update rebase.workers set seen_at = (select locked_until from rebase.claims)`,
		"time before the start of the server counts against a live worker": `
			update rebase.claims set locked_until = pg_postmaster_start_time() - interval '1 day';
			update rebase.workers set seen_at = pg_postmaster_start_time()`,
	} {
		runRow(r, name, func(r *harness.Rig) {
			begin(r, `delete from rebase.workers;
				insert into rebase.workers (id, host, tasks, concurrency, lease, uptime)
				values ('v', 'h', '{}', 1, '1 minute', '1 hour');`+given)
			wait := `select x.wait from (` + queuePool(r).Schema.SQL(statements["uptimeSQL"]) + `) x (token, ids, wait)`
			require.EqualValues(r.T, 31_500_000, harness.Ask[int64](r, wait, "0 s"), "microseconds until the reaper may act")
		})
	}
}
