package compat

// The previous release stores no cause with a kept failure, and takes a signal without a value for the zero value.

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func TestJobsThatKeepAFailureOrHavePassedAMissingValueEndAsTheyWouldHave(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	const old = previous
	for name, turns := range map[string][]string{
		"no upgrade":   {old, old, old, old},
		"an upgrade":   {today, today, today, today},
		"both in turn": {today, old, today, old},
		"a rollback":   {today, today, old, old},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := shopOf(t, previous)
			want := map[string]string{}
			place := func(names ...string) {
				for _, name := range names {
					s.place(name)
					want[name] = sent
				}
			}
			place("question") // its second turn receives a signal without a value, and continues
			s.takeTurn(previous, 0)
			place("fallback", "errors.Is", "errors.As")
			s.takeTurn(previous, 0)
			require.Equal(t, 3, s.Count(`id in (select job from rebase.steps where kind = 'failed' and kept and error is null)`))
			if slices.Contains(turns, today) {
				s.migrate()
			}
			place("fallback later", "errors.Is later")
			for _, library := range turns {
				s.takeTurn(library, 0)
			}
			require.Equal(t, want, s.states())
			require.Zero(t, s.Count(`attempts > 1 or history @> '[{"outcome": "stopped"}]'`))
		})
	}
}

func TestARollbackContinuesTheJobsThatTodaysWorkerStops(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := shopOf(t, previous)
	s.migrate()
	s.place("question")
	s.place("errors.As")
	s.takeTurn(today, 0)
	s.takeTurn(today, 0)
	require.Equal(t, map[string]string{"question": "stopped:", "errors.As": "stopped: reserve"}, s.states())
	for range 4 {
		s.takeTurn(previous, 0)
	}
	require.Equal(t, map[string]string{"question": sent, "errors.As": sent}, s.states())
}
