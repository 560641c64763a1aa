package compat

// Jobs that wait at the upgrade end as the previous release would have ended them, although today's workers always check
// the path. Each turn of a worker takes each job to its next wait.

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// takeTurn ends each wait, lets each stopped order try again, and runs the orders.
func (s *shop) takeTurn(library string, o orderOptions) {
	s.t.Helper()
	s.Exec(`select rebase.signal(j.id, c.awaits) from rebase.jobs j join rebase.conditions c on c.id = j.id and c.due = j.run_at and c.awaits is not null`)
	s.Exec(`update rebase.jobs j set run_at = now() where ` + isStopped)
	run(s.t, build(s.t, library, "orders"), s.Pool, s.user, original, fmt.Sprintf(`{"Strict": %t, "Version": %d}`, o.Strict, o.Version))
}

// orderOptions are the TaskOptions of both libraries. Today's library ignores Strict.
type orderOptions struct {
	Strict  bool
	Version int
}

// freeIgnored follows the upgrade step for a task with a Version and without Strict. The path of its waiting jobs is
// checked, although they have no record of an ignored error.
func (s *shop) freeIgnored() {
	for _, name := range []string{"ignored 1", "ignored 2"} {
		if id := s.orders[name]; strings.HasPrefix(s.states()[name], "stopped") {
			require.Contains(s.t, s.Job(id).LastError, fmt.Sprintf("rebase edit %d --new-path", id))
			require.NoError(s.t, s.Q.Edit(s.t.Context(), id, rebase.Edit{NewPath: true, RunAt: time.Now().Add(-time.Hour)}))
		}
	}
}

// deploy begins orders with the previous release, and lets the libraries take the turns. It migrates before these turns
// if today's library has one. The number in the name of an order is that of the turns which it has had before them.
// deploy returns the states in which the previous release would leave the orders.
func (s *shop) deploy(o orderOptions, turns []string) (want map[string]string) {
	want = map[string]string{}
	place := func(kind string, had int, end string) {
		name := fmt.Sprint(kind, " ", had)
		s.place(name)
		want[name] = end
	}
	for _, had := range []int{2, 1, 0} {
		place("plain", had, sent)
		place("ignored", had, sent)
		// A paced loop stops in its second turn if its path is checked. Today's workers check the jobs that they begin,
		// and those that have a Version.
		switch {
		case o.Strict && had == 2:
			place("paced", had, "stopped: a")
		case o == orderOptions{} && had > 0:
			place("paced", had, "succeeded: a b c d")
		}
		if had > 0 {
			s.takeTurn(previous, o)
		}
	}
	if slices.Contains(turns, today) {
		s.migrate()
	}
	for _, library := range turns {
		s.takeTurn(library, o)
		if o.Version > 0 && !o.Strict && library == today {
			s.freeIgnored()
		}
	}
	return want
}

func TestWaitingJobsEndAsTheyWouldHaveThroughAnUpgradeAndARollback(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	const old = previous
	for _, o := range []orderOptions{{}, {Strict: true}, {Version: 2}, {Strict: true, Version: 2}} {
		for name, turns := range map[string][]string{
			"no upgrade":               {old, old, old, old},
			"an upgrade":               {today, today, today, today},
			"an old worker goes first": {old, today, today, today},
			"both in turn":             {today, old, today, old, today, today}, // a freed order can stop again after an old worker
			"a rollback":               {today, today, old, old},
		} {
			t.Run(fmt.Sprintf("%+v, %s", o, name), func(t *testing.T) {
				t.Parallel()
				s := shopOf(t, previous)
				want := s.deploy(o, turns)
				require.Equal(t, want, s.states())
				require.Zero(t, s.Count(`attempts > 1 or status = 'pending' and attempts > 0`))
				require.Zero(t, s.Count(`status = 'succeeded' and history @> '[{"outcome": "stopped"}]' and not history @> '[{"outcome": "edited"}]'`))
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
