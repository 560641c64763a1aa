package retention_test

// Guarantee 2 for a role that lacks privileges on the tables that show which jobs are still needed.

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/test/harness"
)

func TestARoleKeepsTheJobsOfWhichItCannotSeeWhetherTheyAreNeeded(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		lacks           string
		bySweep, manual string // the tasks of the old jobs that stay
	}{
		{"delete on rebase.details", "held", "held"},
		{"delete on rebase.steps", "held", "held"},
		{"select on rebase.steps", "forgotten held", "forgotten held"},
		{"select on rebase.dependencies", "detailed forgotten held", "detailed forgotten held"},
		// These roles have the grants of older releases, with which a worker must keep deleting jobs.
		{"select on rebase.conditions", "held", "detailed forgotten held"},
		{"select on rebase.details", "", "detailed forgotten held"},
	} {
		t.Run(c.lacks, func(t *testing.T) {
			t.Parallel()
			r := harness.NewRig(t)
			role := r.NewRole("purger")
			r.Exec(strings.ReplaceAll(`grant usage on schema rebase to ROLE; grant all on all tables in schema rebase to ROLE;
				grant all on all sequences in schema rebase to ROLE; grant all on all functions in schema rebase to ROLE;
				revoke `+c.lacks+` from public, ROLE`, "ROLE", role))
			left := func(purge func(*harness.Rig)) string {
				r.Exec(`truncate rebase.jobs, rebase.details, rebase.steps;
					insert into rebase.jobs (id, task, run_at, detailed) values (1, 'parent', now() + interval '1 day', true);
					insert into rebase.jobs (id, task, status, finished_at, detailed)
					select id, task, 'succeeded', now() - interval '1 year', nullif(task <> 'plain', false)
					from (values (2, 'forgotten'), (3, 'held'), (4, 'detailed'), (5, 'plain')) v (id, task);
					insert into rebase.details (id, parent, started, ended) values (2, 1, true, true), (3, 1, true, true);
					insert into rebase.steps (job, kind, name, value, size, children) values (1, 'step', 'a', '3', 1, '{3}')`)
				purge(r.As(role))
				return strings.Join(harness.List[string](r, `select task from rebase.jobs where id > 1 order by task`), " ")
			}
			require.Equal(t, c.bySweep, left(purgeBySweep))
			require.Equal(t, c.manual, left(purgeManually))
		})
	}
}
