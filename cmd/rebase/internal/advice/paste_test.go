package advice_test

// An operator who reads no sentence, and pastes everything that the verdict prints.

import (
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/health"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

const sentByHand = "sent by hand"

// bystanders adds old dead letters and healthy long jobs to the task of the invoice.
var bystanders = sql(`insert into rebase.jobs (task, lane, status, dead, finished_at, last_error)
	select 'TASK', '` + lane + `', 'failed', true, now() - interval '21 days', '` + sentByHand + `' from generate_series(1, 60);
	insert into rebase.workers (id, host, tasks, concurrency, lease, limits) values ('busy', 'h', '{}', 5, '5 min', '{"TASK": {"timeout": 10800}}');
	with long as (
		insert into rebase.jobs (task, status, fence, attempts, runs, locked_by, started_at)
		select 'TASK', 'running', 9000, 1, 1, 'busy', now() - interval '80 min' from generate_series(1, 3) returning id)
	insert into rebase.claims (token, locked_until, lease, worker, ids) select 9000, now() + interval '1 hour', '1 hour', 'busy', array_agg(id) from long`)

// possessionsSQL lists what no pasted command may change. It omits the job $1, the schedule $2 if a worker can create it again,
// and pauses.
const possessionsSQL = `
select (id, status, fence, attempts, runs)::text from rebase.jobs where id <> $1
union all select (token, lease)::text from rebase.claims
union all select (task, lane, slots, jobs, per, burst)::text from rebase.limits where slots is not null
union all select id from rebase.schedules where not (declared and id = $2)
union all select topic || task from rebase.subscriptions
order by 1`

func TestEachPrintedCommandIsSafeToPaste(t *testing.T) {
	t.Parallel()
	for name, a := range cases {
		asks := slices.IndexFunc(a.steps, func(st step) bool { return st.asks })
		if asks < 0 {
			continue
		}
		t.Run(name, func(t *testing.T) {
			pgtest.InCheckExcept(t, "dead letters")
			t.Parallel()
			s := newShop(t, a.rig(t), variants[a.shape])
			for _, st := range a.steps[:asks] {
				st.run(s)
			}
			alone := s.findings() // the bystanders can change the explanation
			bystanders.run(s)
			session(`set transaction isolation level repeatable read; select from rebase.jobs`).run(s)
			stats, err := health.Read(t.Context(), s.Q)
			s.must(err)
			snapshotOf("session")(s, stats.Stats)
			report, err := health.Check(t.Context(), health.Operator(s.Q), stats)
			s.must(err)
			backup := slices.IndexFunc(report.Findings, func(f health.Finding) bool { return f.Kind == health.KindSnapshot })

			for _, f := range slices.Concat(alone, s.findings(), []finding{{SQL: report.Findings[backup].Command}}) {
				s.paste(f)
			}
			aim(`exists (select from pg_stat_activity where pid = PID and backend_xmin is not null)`).run(s)
		})
	}
}

// paste runs the commands and the SQL of a finding, and confirms each question. It checks each of them, because a later one could hide its harm.
func (s *shop) paste(f finding) {
	var repaired int64
	if f.Action == "retry-job" || f.Action == "mark-succeeded" {
		repaired = f.Job
	}
	var removed string
	if f.Action == "delete-schedule" {
		removed = f.Schedule
	}
	before := harness.List[string](s.Rig, possessionsSQL, repaired, removed)
	for _, line := range f.Commands {
		s.command(line)
		require.Equal(s.t, before, harness.List[string](s.Rig, possessionsSQL, repaired, removed), line)
		if f.Kind == "dead-letters" {
			require.Equal(s.t, strings.Contains(f.Sentence, sentByHand), strings.Contains(s.printed, sentByHand), "%s lists other jobs than its sentence", line)
		}
	}
	if f.SQL != "" {
		require.NotRegexp(s.t, `pg_(terminate|cancel|drop)`, f.SQL, "a transaction that only reads can still call these")
		s.psql("set transaction read only; " + f.SQL)
	}
}
