package recorder_test

// Guarantee 5: when a worker renews next, and for how long it has renewed without a break. It takes back the jobs of
// others only after such a series.

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/stepper"
)

// Whatever has delayed a renewal may also have delayed those of other workers. They are due every 30 s.
func TestALateOrSlowRenewalBeginsANewSeries(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		after, takes time.Duration
		continues    bool
	}{
		"just in time": {after: 31 * time.Second, takes: time.Second, continues: true},
		"late":         {after: 31*time.Second + time.Nanosecond},
		"slow":         {after: 30 * time.Second, takes: time.Second + time.Nanosecond},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := stepper.NewStepper(context.Background(), rebase.NewWorker(rebase.New(nil, nil), nil))
			defer s.Close()
			r := s.Recorder
			renew := func(after, takes time.Duration) {
				time.Sleep(after)
				began := time.Now()
				time.Sleep(takes)
				r.RenewalSucceeded(began)
			}
			renew(0, 0)
			renew(c.after, c.takes)
			renew(time.Second, 0)

			want := time.Second
			if c.continues {
				want += c.after + c.takes
			}
			series, _ := r.RenewingFor(time.Now())
			require.Equal(t, want, series, name)
			require.Equal(t, c.continues, r.RecordUptime(time.Now()), "%s: only a first series counts for later processes", name)
		})
	}
}

// holding returns a stepper that has begun a job, and whose recorder has no duties.
func holding(t *testing.T) (*harness.Rig, *stepper.Stepper, stepper.Hold) {
	r := harness.NewRig(t)
	s := harness.NewStepper(t, r.Pool, nil, "x")
	s.Recorder.Duties = nil
	r.Enqueue("x", nil)
	holds, err := s.Claim("x", 1, false, false)
	require.NoError(t, err)
	s.Begin(holds[0])
	return r, s, holds[0]
}

func TestARenewalThatIsDueComesBeforeResults(t *testing.T) {
	t.Parallel()
	r, s, h := holding(t)
	until := h.LeaseUntil()
	s.Finish(h, nil)
	s.Recorder.Renew.Now()
	require.NoError(t, s.Recorder.Next())
	require.Greater(t, h.LeaseUntil(), until)

	s.Recorder.Renew.Now()
	require.NoError(t, s.Recorder.Next())
	require.Equal(t, rebase.StatusSucceeded, r.Status(h.ID), "but two renewals do not follow each other while a result waits")
}

func TestAConnectionThatBreaksBetweenRenewalsEndsTheSeriesAndMakesOneDue(t *testing.T) {
	t.Parallel()
	r, s, h := holding(t)
	require.NoError(t, s.Renew())
	s.Recorder.Renew.Set(time.Now().Add(time.Hour))
	crash(t, r)
	s.Finish(h, nil)

	quit := make(chan struct{})
	s.Recorder.Quit = quit
	s.Recorder.Failed = func(error) { close(quit) }
	s.Recorder.Run()
	_, renewing := s.Recorder.RenewingFor(time.Now())
	require.False(t, renewing)
	require.True(t, s.Recorder.Renew.Due(time.Now()))
}

func TestALeaseThatWasNotExtendedIsTriedAgainWithinASecond(t *testing.T) {
	t.Parallel()
	r, s, _ := holding(t)
	dueSoon := func() bool { return s.Recorder.Renew.Due(time.Now().Add(time.Second)) }

	release := lockClaims(r)
	require.NoError(t, s.Renew())
	require.True(t, dueSoon(), "the row was locked")
	release()

	r.Exec(harness.PoisonFunction + `create trigger poison before update on rebase.claims execute function poison('P0001')`)
	harness.RequireState(t, s.Renew(), "P0001")
	require.True(t, dueSoon(), "the renewal was rejected")
}

// Guarantee 3. The lock keeps the renewal that follows from setting a new deadline.
func TestTheTimeOfASuspensionCountsAgainstTheLease(t *testing.T) {
	t.Parallel()
	r, s, h := holding(t)
	require.NoError(t, s.Recorder.Next())
	until := h.LeaseUntil()
	defer lockClaims(r)()
	s.Recorder.Shift(0, time.Minute)
	require.NoError(t, s.Recorder.Next())
	require.WithinDuration(t, until.Add(-time.Minute), h.LeaseUntil(), 10*time.Second)
}

func lockClaims(r *harness.Rig) (release func()) {
	tx := r.Begin(pgx.TxOptions{})
	_, err := tx.Exec(r.T.Context(), `select from rebase.claims for update`)
	require.NoError(r.T, err)
	return func() { require.NoError(r.T, tx.Rollback(r.T.Context())) }
}
