package listing_test

import (
	"os"
	"regexp"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// requireCountOfListing compares Count with Jobs in both orders: for all jobs, up to a limit, and after a cursor.
func requireCountOfListing(r *harness.Rig, f rebase.Filter) {
	for _, f.Newest = range []bool{false, true} {
		var jobs []*rebase.Job
		for j, err := range r.Q.Jobs(r.T.Context(), f) {
			require.NoError(r.T, err)
			jobs = append(jobs, j)
		}
		check := func(f rebase.Filter, listed []*rebase.Job) {
			want := map[rebase.Status]int{}
			for _, j := range listed {
				want[j.Status]++
			}
			got, err := r.Q.Count(r.T.Context(), f)
			require.NoError(r.T, err)
			require.Equal(r.T, want, got, "%+v", f)
		}
		check(f, jobs)
		if n := len(jobs) * 9 / 10; n > 0 && f.Limit == 0 {
			first, rest := f, f
			first.Limit = n
			check(first, jobs[:n])
			rest.Cursor = jobs[len(jobs)/10].Cursor()
			check(rest, jobs[len(jobs)/10+1:])
		}
	}
}

func TestCountAgreesWithTheListingOverSeveralStretches(t *testing.T) {
	pgtest.InLong(t)
	t.Parallel()
	r := harness.NewRig(t)
	r.Exec(`insert into rebase.jobs (id, task, lane, payload, status, dead, fence, crashes, last_error, run_at, created_at, finished_at)
		select i, 't' || i % 7 / 6, 'l' || i % 3, to_jsonb(i), s, s = 'failed', case s when 'running' then i else 0 end, i % 11 / 10, 'e' || i,
			now() + (i % 5 - 2) * interval '1 day', now() - (13000 - i) * interval '1 minute',
			case when s not in ('pending', 'running') then now() - i * interval '1 second' end
		from generate_series(1, 13000) i,
			lateral (select case i % 20 when 0 then 'running' when 2 then 'failed' when 4 then 'cancelled' else (array['succeeded', 'pending'])[i % 2 + 1] end) x (s);
		insert into rebase.details (id, parent) select i, 1 from generate_series(2, 6001) i;
		insert into rebase.conditions (id, sequence) select i, 's' from generate_series(1, 30) i;
		analyze`)
	for _, f := range []rebase.Filter{
		{}, {Limit: 5000}, {Limit: -1, Status: rebase.StatusRunning}, {Unfinished: true}, {Status: rebase.StatusPending, Task: "t0"},
		{Unfinished: true, Lane: "l1"}, {Unfinished: true, ErrorContains: "7"}, {ErrorContains: "e12"}, {ErrorContains: "none"},
		{PayloadContains: "99"}, {Status: rebase.StatusFailed}, {FinishedBefore: time.Now().Add(time.Hour)},
		{CreatedBefore: time.Now().Add(-200 * time.Hour)}, {WaitsFor: "time"}, {Parent: 1}, {Family: 1, Unfinished: true}, {Sequence: "s"},
	} {
		requireCountOfListing(r, f)
	}
}

func TestAProducerCountsTheDepthOfAQueueInOneQuery(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	r.Exec(`insert into rebase.jobs (task, payload, crashes) select 't', '1', i % 100 / 99 from generate_series(1, 6000) i`)
	role := harness.Role(t, r.Pool, "producer")
	guide, err := os.ReadFile(harness.Document("docs/guides/from-asynq.md"))
	require.NoError(t, err)
	grant := regexp.MustCompile("the depth of a queue.*`(GRANT .* TO )producer`").FindSubmatch(guide)
	require.NotNil(t, grant)

	rounds := 0
	producer := r.TracingRounds(func(_ *pgx.Conn, round []*pgx.QueuedQuery) {
		require.Len(t, round, 4, "begin, the settings, the query and commit")
		rounds++
	})
	producer.Exec(`set role ` + pgx.Identifier{role}.Sanitize())
	_, err = producer.Q.Count(t.Context(), rebase.Filter{Task: "t", Unfinished: true})
	harness.RequireState(t, err, "42501")

	r.Exec(string(grant[1]) + pgx.Identifier{role}.Sanitize())
	producer.Exec(`set role ` + pgx.Identifier{role}.Sanitize()) // the error has ended the session
	for _, f := range []rebase.Filter{{Task: "t", Unfinished: true}, {Task: "t", Status: rebase.StatusPending}} {
		rounds = 0
		counts, err := producer.Q.Count(t.Context(), f)
		require.NoError(t, err)
		require.Equal(t, map[rebase.Status]int{rebase.StatusPending: 6000}, counts)
		require.Equal(t, 1, rounds)
	}
}
