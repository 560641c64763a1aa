package compat

// Jobs that wait at the upgrade end as the previous release would have ended them, although today's workers always check
// the path. Each turn of a worker takes each job to its next wait.

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// takeTurn ends each wait, lets each stopped order try again, and runs the orders with these TaskOptions.
func (s *shop) takeTurn(library, options string) {
	s.t.Helper()
	s.Exec(`select rebase.signal(j.id, c.awaits) from rebase.jobs j join rebase.conditions c on c.id = j.id and c.due = j.run_at and c.awaits is not null`)
	s.Exec(`update rebase.jobs j set run_at = now() where ` + isStopped)
	run(s.t, build(s.t, library, "orders"), s.Pool, s.user, original, options)
}

// deploy begins orders with the previous release, and lets the libraries take the turns. It migrates before these turns
// if today's library has one. The number in the name of an order is that of the turns which it has had before them.
func deploy(t *testing.T, options string, checks bool, turns ...string) *shop {
	s := shopOf(t, previous)
	for _, had := range []int{2, 1, 0} {
		s.place(fmt.Sprint("plain ", had))
		s.place(fmt.Sprint("ignored ", had))
		// A paced loop stops in its second turn if its path is checked. Today's workers check each job that they begin.
		if had == 2 || had == 1 && !checks {
			s.place(fmt.Sprint("paced ", had))
		}
		if had > 0 {
			s.takeTurn(previous, options)
		}
	}
	if slices.Contains(turns, today) {
		s.migrate()
	}
	for _, library := range turns {
		s.takeTurn(library, options)
	}
	return s
}

func TestWaitingJobsEndAsTheyWouldHaveThroughAnUpgradeAndARollback(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	const old = previous
	for options, checks := range map[string]bool{`{}`: false, `{"Strict": true}`: true, `{"Version": 2}`: true, `{"Strict": true, "Version": 2}`: true} {
		want := map[string]string{"paced 2": "stopped: a"}
		if !checks {
			want = map[string]string{"paced 2": "succeeded: a b c d", "paced 1": "succeeded: a b c d"}
		}
		for had := range 3 {
			want[fmt.Sprint("plain ", had)] = sent
			want[fmt.Sprint("ignored ", had)] = sent
		}
		for name, turns := range map[string][]string{
			"no upgrade":               {old, old, old, old},
			"an upgrade":               {today, today, today, today},
			"an old worker goes first": {old, today, today, today},
			"both in turn":             {today, old, today, old},
			"a rollback":               {today, today, old, old},
		} {
			t.Run(options+", "+name, func(t *testing.T) {
				t.Parallel()
				s := deploy(t, options, checks, turns...)
				require.Equal(t, want, s.states())
				require.Zero(t, s.Count(`attempts > 1 or status = 'pending' and attempts > 0`))
				require.Zero(t, s.Count(`status = 'succeeded' and history @> '[{"outcome": "stopped"}]'`))
			})
		}
	}
}

// That release does not know the column of a worker's timeout, and takes a job without one for hung after 15 minutes.
func TestThePreviousCommandLineKnowsTheLongTimeoutOfTodaysWorker(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := &site{Rig: harness.NewRig(t)}
	s.Enqueue("export", nil)
	s.Handle("export", &rebase.WorkerOptions{Timeout: 3 * time.Hour, ShutdownTimeout: time.Millisecond}, harness.UntilDone)
	s.Until(func() bool { return s.Count(`started_at is not null and exists (select from rebase.workers)`) == 1 }, "the start is recorded")
	s.AgeJobs("40 min")
	require.NotContains(t, s.commandLine(t, "health", "--json"), `"hung"`)
}
