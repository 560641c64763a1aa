package compat

// Jobs that a release has patched, stopped, or given a Version. All workers are the program orders, with the role that
// the release documents.

import (
	"fmt"
	"maps"
	"testing"

	"github.com/stretchr/testify/require"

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
	s.Exec(`grant select, insert on public.effects to public`)
	return s
}

// place enqueues an order with its name as the key, and sends it the signals.
func (s *shop) place(name string, signals ...string) {
	s.orders[name] = harness.Ask[int64](s.Rig, `select rebase.enqueue('order', to_jsonb($1::text), idempotency_key => $1)`, name)
	s.send(name, signals...)
}

func (s *shop) send(name string, signals ...string) {
	for _, signal := range signals {
		s.Exec(`select rebase.signal($1::bigint, $2, 'null')`, s.orders[name], signal)
	}
}

// clearAll sends each order all signals, and makes the stopped and the snoozed ones due.
func (s *shop) clearAll() {
	for name, id := range s.orders {
		if s.Count(`id = $1 and finished_at is null`, id) == 1 {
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

// versionRows returns the rows that a Version has left for an order.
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
	eachSince(t, schema30, func(t *testing.T, release string) {
		for edition, want := range ends {
			for _, next := range []struct {
				library string
				version int
			}{{release, 0}, {today, 0}, {today, 2}} {
				t.Run(fmt.Sprintf("%s code, %s, Version %d", edition, next.library, next.version), func(t *testing.T) {
					pgtest.InLongUnless(t, next.library == today) // a release does not change
					t.Parallel()
					s := patchedAndStopped(t, release)
					want := maps.Clone(want)
					if next.library == today {
						s.migrate()
					}
					if next.library == today && versionOf(t, release) < 32 {
						want["true"] = checkedAndSent // its waits have no mark, so its path is not checked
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

// leaveVersions lets the library store each kind of row that a Version leaves, and the ignored snooze of a step.
func (s *shop) leaveVersions(library string) {
	t := s.t
	for _, name := range []string{"snoozed", "early", "raised", "stopped", "replaced", "ignored"} {
		s.place(name)
	}
	s.place("late", "approved")
	s.work(library, original, 2)
	s.send("raised", "approved")
	s.work(library, patched, 3)
	s.send("stopped", "approved")
	s.work(library, original, 1)
	s.Exec(`select rebase.replace('order', payload => '"again"', idempotency_key => 'replaced')`)
	require.Equal(t, map[string]string{
		"snoozed":  "pending:",
		"early":    "pending: reserve",
		"late":     "pending: reserve charge",
		"raised":   "pending: reserve check",
		"stopped":  "stopped: reserve",
		"replaced": "pending: reserve",
		"ignored":  "pending: reserve",
	}, s.states())
	require.Equal(t, []int64{s.orders["ignored"]}, harness.List[int64](s.Rig, `select job from rebase.steps where kind = 'failed'`))
	require.Equal(t, []string{"code 2"}, s.versionRows("snoozed"))
	require.Equal(t, []string{"code 2", "code patched: check 3"}, s.versionRows("raised"))
	require.Equal(t, []string{"code 2"}, s.versionRows("replaced"), "the next worker applies the replacement")
}

// finishVersions requires that the library stops the orders of leaveVersions for older code, and ends them with newer code.
func (s *shop) finishVersions(library string) {
	s.clearAll()
	s.work(library, patched, 1)
	require.Equal(s.t, map[string]string{
		"snoozed":  "stopped:",
		"early":    "stopped: reserve",
		"late":     "stopped: reserve charge",
		"raised":   "stopped: reserve check",
		"stopped":  "stopped: reserve",
		"replaced": "succeeded: reserve reserve check charge ship",
		"ignored":  "stopped: reserve",
	}, s.states())

	s.clearAll()
	s.work(library, patched, 4)
	require.Equal(s.t, map[string]string{
		"snoozed":  checkedAndSent,
		"early":    checkedAndSent,
		"late":     sent,
		"raised":   checkedAndSent,
		"stopped":  checkedAndSent,
		"replaced": "succeeded: reserve reserve check charge ship",
		"ignored":  checkedAndSent,
	}, s.states())
	require.Zero(s.t, s.Count(`attempts > 1`))
}

func TestTheJobsOfAReleaseKeepTheirVersions(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	eachSince(t, schema31, func(t *testing.T, release string) {
		s := shopOf(t, release)
		s.leaveVersions(release)
		s.migrate()
		s.finishVersions(today)
	})
}
