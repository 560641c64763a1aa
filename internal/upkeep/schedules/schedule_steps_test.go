package schedules_test

// A large catch-up goes in steps that fit a round. The counts are those of one step.

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// caughtUp steps the firer until no further step is due immediately, and returns how many jobs of
// the schedule each step made.
func caughtUp(r *harness.Rig, f *Firer, id string) (steps []int) {
	r.T.Helper()
	for made := 0; ; {
		wait, err := f.Duty(r.T.Context(), time.Now())
		require.NoError(r.T, err)
		n := r.Count(`idempotency_key like $1 || '@%'`, id)
		steps, made = append(steps, n-made), n
		require.Less(r.T, len(steps), 1000)
		if wait > 0 {
			return steps
		}
	}
}

// The jobs of a step are the earliest that are still to be made, each slot has one, and those
// that are not made up for are counted once. Others fire in the first step.
func TestALargeCatchUpGoesInStepsAndCountsAsOne(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		catchUp rebase.CatchUp
		jobs    int // at most
	}{"all": {rebase.CatchUpAll(10_000), 10_000}, "the latest 1,200": {rebase.CatchUpAll(1200), 1200}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newRig(t)
			s := minutely("s")
			s.CatchUp = c.catchUp
			set(r, s)
			set(r, minutely("other"))
			r.Due("other", 0)
			r.Due("s", 2000)
			first := harness.Ask[time.Time](r, `select next_slot from rebase.schedules where id = 's'`)
			f := firer(r)
			wait, err := f.Duty(t.Context(), time.Now())
			require.NoError(t, err)
			require.LessOrEqual(t, wait, time.Duration(0), "the next poll is immediate")
			require.Equal(t, 500, r.Count(`idempotency_key like 's@%'`))
			require.Equal(t, 1, r.Count(`idempotency_key like 'other@%'`))
			half := state(r, "s")
			require.Equal(t, half.LastSlot.Add(time.Minute), half.NextRunAt)

			// Nothing of this is taken for a clock that was set back.
			require.NoError(t, f.Tend(t.Context()))
			require.Equal(t, half.NextRunAt, state(r, "s").NextRunAt)

			for _, n := range caughtUp(r, f, "s")[1:] {
				require.LessOrEqual(t, n, 500)
			}
			after := state(r, "s")
			total := int(after.NextRunAt.Sub(first) / time.Minute)
			jobs := r.Count(`idempotency_key like 's@%'`)
			require.Equal(t, total, jobs+int(after.Missed))
			require.GreaterOrEqual(t, jobs, min(c.jobs, 2001))
			require.LessOrEqual(t, jobs, min(c.jobs+total-2001, total), "and those of minutes that passed meanwhile")
			require.Equal(t, jobs, harness.Ask[int](r, `select count(distinct slot)::int from rebase.jobs where idempotency_key like 's@%' and slot > $1`,
				after.LastSlot.Add(-time.Duration(jobs)*time.Minute)), "the latest, without a gap")
		})
	}
}

// A step is also bounded by the size of its payloads; RunOnce makes all steps.
func TestACatchUpOfLargePayloadsGoesInSmallSteps(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	s := minutely("s")
	s.CatchUp, s.Payload = rebase.CatchUpAll(10_000), strings.Repeat("x", 400_000)
	set(r, s)
	r.Due("s", 25)
	duty(r, firer(r))
	require.Equal(t, 10, r.Count(`true`))
	r.Fired()
	require.GreaterOrEqual(t, r.Count(`true`), 26)
	require.Zero(t, state(r, "s").Missed)
}

// RunOnce fires all that is due, also where a statement that makes too many jobs is refused.
func TestRunOnceFiresALargeCatchUpThatIsRefusedAsAWhole(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := newRig(t)
	s := minutely("s")
	s.CatchUp = rebase.CatchUpAll(10_000)
	set(r, s)
	r.Due("s", 400)
	r.Exec(`create function many() returns trigger language plpgsql as $$ begin
		if (select count(*) from added) > 100 then raise exception 'too many'; end if; return null; end $$`)
	r.Exec(`create trigger many after insert on rebase.jobs referencing new table as added for each statement execute function many()`)
	r.Once("other", nil, harness.Succeed)
	require.GreaterOrEqual(t, r.Count("true"), 400)
}
