package compat

// Jobs that wait at the upgrade end as the previous release would have ended them. Each turn of a worker takes each job
// to its next wait.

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

// takeTurn ends each wait, lets each stopped order try again, and runs the orders.
func (s *shop) takeTurn(library string, version int) {
	s.t.Helper()
	s.takeTurnWith(library, original, version)
}

func (s *shop) takeTurnWith(library, edition string, version int) {
	s.t.Helper()
	s.Exec(`select rebase.signal(j.id, c.awaits) from rebase.jobs j join rebase.conditions c on c.id = j.id and c.due = j.run_at and c.awaits is not null`)
	s.Exec(`update rebase.jobs j set run_at = now() where ` + isStopped)
	run(s.t, build(s.t, library, "orders"), s.Pool, s.user, edition, fmt.Sprintf(`{"Version": %d}`, version))
}

// deploy begins orders with the previous release, and lets the libraries take the turns. It migrates before these turns
// if today's library has one. The number in the name of an order is that of the turns which it has had before them.
// deploy returns the states in which the previous release would leave the orders.
func (s *shop) deploy(version int, turns []string) (want map[string]string) {
	want = map[string]string{}
	place := func(kind string, had int, end string) {
		name := fmt.Sprint(kind, " ", had)
		s.place(name)
		want[name] = end
	}
	for _, had := range []int{2, 1, 0} {
		place("plain", had, sent)
		place("ignored", had, sent)
		place("paced", had, "stopped: a") // its second turn takes another path
		if had > 0 {
			s.takeTurn(previous, version)
		}
	}
	if slices.Contains(turns, today) {
		s.migrate()
	}
	for _, library := range turns {
		s.takeTurn(library, version)
	}
	return want
}

func TestWaitingJobsEndAsTheyWouldHaveThroughAnUpgradeAndARollback(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	const old = previous
	for _, version := range []int{0, 2} {
		for name, turns := range map[string][]string{
			"no upgrade":               {old, old, old, old},
			"an upgrade":               {today, today, today, today},
			"an old worker goes first": {old, today, today, today},
			"both in turn":             {today, old, today, old},
			"a rollback":               {today, today, old, old},
		} {
			t.Run(fmt.Sprintf("Version %d, %s", version, name), func(t *testing.T) {
				// "no upgrade" runs only the previous release, which does not change.
				endsToday := turns[len(turns)-1] == today
				pgtest.InLongUnless(t, slices.Contains(turns, today) && (version == 0 || !endsToday))
				t.Parallel()
				s := shopOf(t, previous)
				want := s.deploy(version, turns)
				require.Equal(t, want, s.states())
				require.Zero(t, s.Count(`attempts > 1 or status = 'pending' and attempts > 0`))
				require.Zero(t, s.Count(`status = 'succeeded' and history @> '[{"outcome": "stopped"}]'`))
			})
		}
	}
}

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
