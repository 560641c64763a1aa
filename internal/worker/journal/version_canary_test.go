package journal_test

// Guarantee 22: a job that a lower Version has stopped tries again soon, but only while a live worker could run it.

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// addWorker adds the row of a worker that claims nothing.
func (v *versioned) addWorker(task string, version int, seenAgo string) {
	v.Exec(`insert into rebase.workers (id, host, tasks, concurrency, lease, seen_at, limits)
		values ('canary', 'h', array[$1::text], 5, '5 min', now() - $3::interval, jsonb_build_object($1::text, jsonb_build_object('version', $2::int)))`,
		task, version, seenAgo)
}

// stop lets a worker with Version 1 stop the job once, and returns the delay in seconds.
func (v *versioned) stop() float64 {
	v.T.Helper()
	v.Exec(`update rebase.jobs set run_at = now()`)
	runs := v.Job(v.id).Runs
	w := v.Worker(nil)
	w.Register(task, harness.Succeed, &rebase.TaskOptions{Version: 1})
	// The claim pauses the task, or RunOnce might claim the job again.
	v.Exec(`create or replace function pause() returns trigger language plpgsql as $$
		begin insert into rebase.paused (task) values (new.task) on conflict do nothing; return null; end $$;
		create or replace trigger pause after update of runs on rebase.jobs for each row execute function pause()`)
	require.NoError(v.T, second(w.RunOnce(v.T.Context())))
	v.Exec(`drop trigger pause on rebase.jobs; delete from rebase.paused`)
	require.Equal(v.T, runs+1, v.Job(v.id).Runs)
	v.requireStopped("needs Version 2")
	return harness.Ask[float64](v.Rig, `select extract(epoch from run_at - updated_at)::float8 from rebase.jobs`)
}

func TestAStopHasAShortDelayOnlyIfALiveWorkerHasTheVersionOfTheJob(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	for name, c := range map[string]struct {
		task    string
		version int
		seenAgo string
		short   bool
	}{
		"that Version":    {task, 2, "0", true},
		"a higher one":    {task, 3, "0", true},
		"a lower one":     {task, 1, "0", false},
		"a dead worker":   {task, 2, "10 min", false},
		"of another task": {"mail", 2, "0", false},
	} {
		t.Run(name, func(t *testing.T) {
			v := newVersioned(t)
			v.run(2, following("a"))
			v.addWorker(c.task, c.version, c.seenAgo)
			if c.short {
				require.LessOrEqual(t, v.stop(), 0.3)
				return
			}
			require.GreaterOrEqual(t, v.stop(), 2.0)
			require.GreaterOrEqual(t, v.stop(), 4.0)
		})
	}
}

func TestAWorkerThatIsNewerThanTheStoppingOneButTooOldShortensNoDelay(t *testing.T) {
	pgtest.InCheck(t)
	v := newVersioned(t)
	v.run(20, following("a"))
	v.addWorker(task, 19, "0")
	require.GreaterOrEqual(t, v.stop(), 2.0)
}

func TestAStopByAChangedPathKeepsItsBackoffBesideAWorkerWithTheVersion(t *testing.T) {
	pgtest.InCheck(t)
	v := newVersioned(t)
	v.run(2, following("a", "zz"))
	v.addWorker(task, 2, "0")
	v.run(2, following("b"))
	v.requireStopped(`"b"`)
	require.Equal(t, 1, v.Count(`run_at >= updated_at + interval '2 s'`))
}

func TestTheShortTriesShareOneEntryAndSlowDownIfNoWorkerTakesTheJob(t *testing.T) {
	pgtest.InCheck(t)
	v := newVersioned(t)
	v.run(2, following("a"))
	v.addWorker(task, 2, "0")
	for range 3 {
		v.stop()
	}
	outcomes := func() []string {
		return harness.List[string](v.Rig, `select (e ->> 'outcome') || ' ' || (e ->> 'run') from rebase.jobs, jsonb_array_elements(history) e`)
	}
	require.Equal(t, []string{"failed 1", "stopped 4"}, outcomes())

	v.Later("1 hour")
	require.InDelta(t, 120, v.stop(), 65)
	v.Later("1 day")
	require.InDelta(t, 300, v.stop(), 1)

	v.Exec(`delete from rebase.workers`) // a rollback
	require.GreaterOrEqual(t, v.stop(), 4.0)
	require.GreaterOrEqual(t, v.stop(), 8.0)
	require.Equal(t, []string{"failed 1", "stopped 6", "stopped 7", "stopped 8"}, outcomes())
}
