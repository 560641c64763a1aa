package compat

// TaskOptions.Version during a deploy or a rollback of the library. It leaves steps of the kinds "code" and "reset", which the
// fourteenth release does not know. All workers are the program orders, with Strict and the role that the release documents.

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// The editions of the handler in the program orders.
const (
	original = "original"
	patched  = "patched"
	renamed  = "renamed"
)

// A shop is a site with orders, which have their payloads as names.
type shop struct {
	*site
	t      *testing.T
	orders map[string]int64
}

func shopOf(t *testing.T, release string) *shop {
	s := &shop{site: siteOf(t, release), t: t, orders: map[string]int64{}}
	s.Exec(`create table public.effects (n bigint generated always as identity, job bigint, step text)`)
	s.Exec(`grant usage on schema public to public`)
	s.Exec(`grant insert on public.effects to public`)
	return s
}

// place enqueues an order with its name as the key, and sends it the signals.
func (s *shop) place(name string, signals ...rebase.Signal[any]) {
	s.orders[name] = harness.One(s.t)(s.Q.Enqueue(s.t.Context(), "order", name, &rebase.EnqueueOptions{IdempotencyKey: name}))
	s.send(name, signals...)
}

func (s *shop) send(name string, signals ...rebase.Signal[any]) {
	for _, signal := range signals {
		require.NoError(s.t, signal.Send(s.t.Context(), s.Q, s.orders[name], nil))
	}
}

// clearAll sends each order all signals, and makes the stopped and the snoozed ones due.
func (s *shop) clearAll() {
	for name, id := range s.orders {
		if s.Job(id).FinishedAt == nil {
			s.send(name, "approved", "checked", "packed", "arrived")
		}
	}
	s.Exec(`update rebase.jobs set run_at = now() where status = 'pending'`)
}

// work runs the due orders. The stopped ones then stay stopped until clearAll.
func (s *shop) work(library, edition string, version int) {
	s.t.Helper()
	run(s.t, build(s.t, library, "orders"), s.Pool, s.user, edition, fmt.Sprintf(`{"Strict": true, "Version": %d}`, version))
	s.Exec(`update rebase.jobs j set run_at = now() + interval '1 hour' where ` + isStopped)
}

const isStopped = `j.status = 'pending' and j.history -> -1 @> jsonb_build_object('outcome', 'stopped', 'run', j.runs)`

const stateSQL = `
select concat(
  case when ` + isStopped + ` then 'stopped' else j.status end,
  ':', (select string_agg(' ' || e.step, '' order by e.n) from public.effects e where e.job = j.id))
from rebase.jobs j
where j.id = $1`

// states returns the status and the effects of each order.
func (s *shop) states() map[string]string {
	states := map[string]string{}
	for name, id := range s.orders {
		states[name] = harness.Ask[string](s.Rig, stateSQL, id)
	}
	return states
}

// versionRows returns the rows of an order that the release does not know.
func (s *shop) versionRows(name string) []string {
	const sql = `select concat_ws(' ', kind, nullif(name, ''), value) from rebase.steps where job = $1 and kind in ('code', 'reset') order by 1`
	return harness.List[string](s.Rig, sql, s.orders[name])
}

const (
	sent           = "succeeded: reserve charge ship"
	checkedAndSent = "succeeded: reserve check charge ship"
)

// patchedAndStopped returns orders that a release has patched or stopped, on its own schema.
func patchedAndStopped(t *testing.T, release string) *shop {
	s := shopOf(t, release)
	s.place("false", "approved")
	s.place("stopped by a name")
	s.work(release, original, 0)
	s.send("false", "packed")
	s.place("true", "approved")
	s.place("true and passed", "approved", "checked")
	s.place("stopped by a rollback", "approved")
	s.work(release, patched, 0)
	s.send("stopped by a name", "approved")
	s.work(release, renamed, 0)
	s.send("stopped by a rollback", "checked")
	s.work(release, original, 0)
	require.Equal(t, map[string]string{
		"false":                 "pending: reserve charge ship",
		"true":                  "pending: reserve check",
		"true and passed":       "pending: reserve check charge",
		"stopped by a name":     "stopped: reserve",
		"stopped by a rollback": "stopped: reserve check",
	}, s.states())
	require.Equal(t, "false", harness.Ask[string](s.Rig, `select value::text from rebase.steps where job = $1 and name = 'patched: check'`, s.orders["false"]))
	return s
}

// The release also continues the orders itself, which shows that the expected ends are its own.
func TestJobsThatAReleaseHasPatchedOrStoppedEndAsTheyWouldHaveThere(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	ends := map[string]map[string]string{
		patched: {
			"false":                 sent,
			"true":                  checkedAndSent,
			"true and passed":       checkedAndSent,
			"stopped by a name":     checkedAndSent,
			"stopped by a rollback": checkedAndSent,
		},
		original: {
			"false":                 sent,
			"true":                  "stopped: reserve check",
			"true and passed":       checkedAndSent,
			"stopped by a name":     sent,
			"stopped by a rollback": "stopped: reserve check",
		},
	}
	eachSince(t, fourteenthRelease, func(t *testing.T, release string) {
		for edition, want := range ends {
			for _, next := range []struct {
				library string
				version int
			}{{release, 0}, {today, 0}, {today, 2}} {
				t.Run(fmt.Sprintf("%s code, %s, Version %d", edition, next.library, next.version), func(t *testing.T) {
					t.Parallel()
					s := patchedAndStopped(t, release)
					if next.library == today {
						s.migrate()
					}
					s.clearAll()
					s.work(next.library, edition, next.version)
					require.Equal(t, want, s.states())

					s.clearAll()
					s.work(next.library, patched, next.version)
					require.Zero(t, s.Count(`status <> 'succeeded' or attempts > 1`), "the code that fits continues each stopped order")
				})
			}
		}
	})
}

// versioned returns orders with each kind of row that a Version leaves.
func versioned(t *testing.T, release string) *shop {
	s := shopOf(t, release)
	s.migrate()
	for _, name := range []string{"snoozed", "early", "raised", "stopped", "replaced"} {
		s.place(name)
	}
	s.place("late", "approved")
	s.work(today, original, 2)
	s.send("raised", "approved")
	s.work(today, patched, 3)
	s.send("stopped", "approved")
	s.work(today, original, 1)
	s.commandLine(t, release, "enqueue", "--key", "replaced", "--replace", "order", `"again"`)
	require.Equal(t, map[string]string{
		"snoozed":  "pending:",
		"early":    "pending: reserve",
		"late":     "pending: reserve charge",
		"raised":   "pending: reserve check",
		"stopped":  "stopped: reserve",
		"replaced": "pending: reserve",
	}, s.states())
	require.Equal(t, []string{"code 2"}, s.versionRows("snoozed"))
	require.Equal(t, []string{"code 2", "code patched: check 3"}, s.versionRows("raised"))
	require.Equal(t, []string{"code 2"}, s.versionRows("replaced"), "the next worker applies the replacement")
	return s
}

func TestAWorkerOfTheFourteenthReleaseRunsJobsOfAnyVersion(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := versioned(t, fourteenthRelease)
	s.clearAll()
	s.work(fourteenthRelease, patched, 0)
	require.Equal(t, map[string]string{
		"snoozed":  checkedAndSent,
		"early":    checkedAndSent,
		"late":     sent,
		"raised":   checkedAndSent,
		"stopped":  checkedAndSent,
		"replaced": "succeeded: reserve reserve check charge ship",
	}, s.states())
	require.Zero(t, s.Count(`attempts > 1`))
}

// The rows of a Version neither cause a stop nor prevent one.
func TestStrictInTheFourteenthReleaseIgnoresTheRowsOfAVersion(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := versioned(t, fourteenthRelease)
	s.clearAll()
	s.work(fourteenthRelease, renamed, 0)
	require.Equal(t, map[string]string{
		"snoozed":  "succeeded: hold charge ship",
		"early":    "stopped: reserve",
		"late":     "stopped: reserve charge",
		"raised":   "stopped: reserve check",
		"stopped":  "stopped: reserve",
		"replaced": "succeeded: reserve hold charge ship",
	}, s.states())
}

func TestAJobKeepsItsVersionAcrossARunInTheFourteenthRelease(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := versioned(t, fourteenthRelease)
	s.place("begun")
	s.send("early", "approved")
	s.work(fourteenthRelease, patched, 0)
	require.Equal(t, "pending: reserve check", s.states()["early"])
	require.Equal(t, []string{"reset"}, s.versionRows("replaced"))

	s.clearAll()
	s.work(today, patched, 1)
	states := s.states()
	require.Equal(t, "stopped: reserve check", states["early"])
	require.Equal(t, checkedAndSent, states["begun"])
	require.Equal(t, "succeeded: reserve reserve check charge ship", states["replaced"])
	require.Equal(t, []string{"code 0", "code patched: check 1"}, s.versionRows("begun"))
	require.Contains(t, s.versionRows("replaced"), "code 0", "code without a Version has begun the new payload")

	s.clearAll()
	s.work(today, patched, 4)
	require.Equal(t, checkedAndSent, s.states()["early"])
	require.Equal(t, []string{"code 2"}, s.versionRows("early"))
}

func TestAReleasedCommandLineShowsAndRepairsJobsWithAVersion(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	eachSince(t, fourteenthRelease, func(t *testing.T, release string) {
		s := versioned(t, release)
		s.commandLine(t, release, "check")
		require.Contains(t, s.commandLine(t, release, "list", "--status", "pending"), "order")
		for name, want := range map[string]string{
			"snoozed":  "its handler snoozed it",
			"early":    `waits for "approved"; its last step was "reserve"`,
			"raised":   `waits for "checked"; its last step was "check"`,
			"stopped":  "the job needs Version 2, but this worker has Version 1",
			"replaced": "a newer enqueue with its key will change it",
		} {
			require.Contains(t, s.commandLine(t, release, "show", s.orders[name]), want)
		}

		s.commandLine(t, release, "cancel", s.orders["raised"])
		s.commandLine(t, release, "retry", s.orders["raised"])
		require.Equal(t, []string{"code 2", "code patched: check 3"}, s.versionRows("raised"), "it continues after its steps")
		s.clearAll()
		s.work(today, patched, 4)
		s.commandLine(t, release, "retry", s.orders["raised"])
		s.work(today, patched, 5)
		require.Equal(t, []string{"code 5"}, s.versionRows("raised"), "it has started from the beginning")
	})
}
