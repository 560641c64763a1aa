package compat

// The releases of schema versions 32 and 33 store the error of a Step after which a handler has continued to a wait. The
// card of these orders has recovered since, and must not be charged. Version 32 stores no cause with that failure, and
// takes a signal without a value for the zero value.

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

const trying = "trying" // the edition of the program orders in which the card's Step has become a Try

// shopWithFailures returns a migrated shop, in which the release has stored the failure of each order's card.
func shopWithFailures(t *testing.T, release string, orders ...string) *shop {
	s := shopOf(t, release)
	for _, name := range orders {
		s.place(name)
	}
	s.takeTurn(release, 0)
	const kept = `id in (select job from rebase.steps where kind = 'failed' and kept and (error is null) = $1)`
	require.Equal(t, len(orders), s.Count(kept, release == schema32))
	s.migrate()
	return s
}

func TestJobsWithAStoredFailureEndAsTheyWouldHaveThroughADeployAndARollback(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	const old = previous
	for i, release := range []string{schema32, schema33} {
		for j, edition := range []string{original, trying} { // of today's workers
			for name, turns := range map[string][]string{
				"an upgrade":               {today, today, today},
				"an old worker goes first": {old, today, old},
				"both in turn":             {today, old, today},
				"a rollback":               {today, old, old},
			} {
				t.Run(fmt.Sprint(release, ", ", edition, ", ", name), func(t *testing.T) {
					// Each release and each edition meets each order of turns.
					endsToday := turns[len(turns)-1] == today
					pgtest.InLongUnless(t, (i == j) == endsToday)
					t.Parallel()
					orders := []string{"fallback", "paid"}
					want := map[string]string{"fallback": sent, "paid": "succeeded: reserve charge"}
					if release == schema33 {
						orders = append(orders, "errors.Is")
						want["errors.Is"] = sent
					}
					s := shopWithFailures(t, release, orders...)
					for _, library := range turns {
						s.takeTurnWith(library, map[string]string{old: original, today: edition}[library], 0)
					}
					require.Equal(t, want, s.states())
					require.Zero(t, s.Count(`attempts > 1 or history @> '[{"outcome": "stopped"}]'`))
				})
			}
		}
	}
}

func TestAJobWhoseStoredFailureCannotAnswerItsHandlerStopsUntilItsStepIsATry(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	const stopped = "stopped: reserve"
	for release, afterIs := range map[string]string{schema32: stopped, schema33: "pending: reserve charge"} {
		t.Run(release, func(t *testing.T) {
			t.Parallel()
			s := shopWithFailures(t, release, "errors.Is", "errors.As")
			s.takeTurn(today, 0)
			require.Equal(t, map[string]string{"errors.Is": afterIs, "errors.As": stopped}, s.states())
			require.Contains(t, s.Job(s.orders["errors.As"]).LastError, "change that Step into a Try")
			for range 3 {
				s.takeTurnWith(today, trying, 0)
			}
			require.Equal(t, map[string]string{"errors.Is": sent, "errors.As": sent}, s.states())
			require.Zero(t, s.Count(`attempts > 1`))
		})
	}
}

func TestDuringADeployEachWorkerContinuesTheFailuresOfTheOther(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := shopOf(t, previous)
	s.migrate()
	s.place("fallback stored")
	s.takeTurn(previous, 0)
	s.place("fallback refused")
	s.takeTurn(today, 0)
	require.Contains(t, s.Job(s.orders["fallback refused"]).LastError, "use Try")
	s.Exec(`update rebase.jobs set run_at = now() where id = $1`, s.orders["fallback refused"])
	for _, library := range []string{previous, today, previous, today} {
		s.takeTurn(library, 0)
	}
	require.Equal(t, map[string]string{"fallback stored": sent, "fallback refused": "succeeded: card reserve charge ship"}, s.states())
}

func TestAJobThatHasPassedASignalWithoutAValueContinues(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := shopOf(t, schema32)
	s.place("question")
	for range 2 {
		s.takeTurn(schema32, 0)
	}
	s.migrate()
	for _, library := range []string{today, previous, today} {
		s.takeTurn(library, 0)
	}
	require.Equal(t, map[string]string{"question": sent}, s.states())
	require.Zero(t, s.Count(`history @> '[{"outcome": "stopped"}]'`))
}
