package recorder_test

import (
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
)

// Successes with consecutive ids are written as a range. A job of the same claim between two ranges has the same fence, and
// must keep running.
func TestRangesOfResultsLeaveOutJobsThatStillRunOrAreLost(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	r.EnqueueMany("x", 500, nil)
	s := harness.NewStepper(t, r.Pool, nil, "x")
	holds, err := s.Claim("x", 500, false, false)
	require.NoError(t, err)
	require.Len(t, holds, 500)
	for _, h := range holds {
		s.Begin(h)
		if id := h.ID; id != 1 && id != 200 && id != 400 {
			s.Finish(h, nil)
		}
	}
	r.Lose(300)
	require.NoError(t, s.Record())
	require.Equal(t, 496, r.Count("status = 'succeeded'"))
	require.Equal(t, 3, r.Count("status = 'running' and id in (1, 200, 400)"))
	require.Equal(t, 1, r.Count("finished_at is null and id = 300"))
}

// Guarantee 3, for each statement that writes successes.
func TestNoSuccessEndsAJobThatAnotherWorkerHasClaimed(t *testing.T) {
	t.Parallel()
	for name, claims := range map[string][]int{"a list": {2}, "a range": {150}, "several claims": {1, 1}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := harness.NewRig(t)
			stale := harness.NewStepper(t, r.Pool, nil, "x")
			for _, n := range claims {
				r.EnqueueMany("x", n, nil)
				holds, err := stale.Claim("x", n, false, false)
				require.NoError(t, err)
				for _, h := range holds {
					stale.Begin(h)
					stale.Finish(h, nil)
				}
			}
			r.Lose(1)
			_, err := harness.NewStepper(t, r.Pool, nil, "x").Claim("x", 1, false, false)
			require.NoError(t, err)

			require.NoError(t, stale.Record())
			require.Equal(t, rebase.StatusRunning, r.Job(1).Status)
			require.Equal(t, 1, r.Count("status <> 'succeeded'"))
		})
	}
}

// A retry may notify, so the commit of its round waits for other notifying transactions. The 2 ms of a success in the same round
// must not apply to that wait. A deferred trigger records the limit that applies to the commit.
func TestTheShortLockTimeoutOfSuccessesEndsBeforeTheCommitOfARetry(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	r.EnqueueMany("x", 2, nil)
	s := harness.NewStepper(t, r.Pool, nil, "x")
	holds, err := s.Claim("x", 2, false, false)
	require.NoError(t, err)
	require.Len(t, holds, 2)
	r.Exec(`create table timeouts (setting text)`)
	r.Exec(`create function note() returns trigger language plpgsql as $$
		begin insert into public.timeouts values (current_setting('lock_timeout')); return null; end $$`)
	r.Exec(`create constraint trigger note after update on rebase.jobs initially deferred for each row execute function note()`)
	for i, outcome := range []error{nil, errors.New("boom")} {
		s.Begin(holds[i])
		s.Finish(holds[i], outcome)
	}
	require.NoError(t, s.Record())
	require.Equal(t, []string{"200ms", "200ms"}, harness.Ask[[]string](r, `select array_agg(setting) from timeouts`))
}
