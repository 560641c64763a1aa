package stepper_test

import (
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/internal/test/stepper"
)

func TestMain(m *testing.M) { pgtest.Main(m) }

// Each queue has a job whose lease has ended, and a pending one.
func TestAStepIsRepeatedAfterALockTimeout(t *testing.T) {
	pgtest.InLong(t)
	t.Parallel()
	claim := func(_ []stepper.Hold, err error) error { return err }
	for name, c := range map[string]struct {
		step    func(*stepper.Stepper) error
		rounds  int // that one try of the step sends before it fails
		running int // afterwards
	}{
		"Claim":     {func(s *stepper.Stepper) error { return claim(s.Claim("a", 1, false, false)) }, 1, 2},
		"IdleClaim": {func(s *stepper.Stepper) error { return claim(s.IdleClaim("a", 1)) }, 1, 2},
		"LoseClaim": {func(s *stepper.Stepper) error { return s.LoseClaim("a", 1) }, 1, 2},
		"Renew":     {(*stepper.Stepper).Renew, 4, 1},
		"Reap":      {(*stepper.Stepper).Reap, 1, 0},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := harness.NewRig(t)
			r.EnqueueMany("a", 2, nil)
			require.NoError(t, claim(harness.NewStepper(t, r.Pool, nil, "a").Claim("a", 1, false, false)))
			r.Expire()
			s := harness.NewStepper(t, r.Pool, nil, "a")
			tx := r.Begin(pgx.TxOptions{})
			_, err := tx.Exec(t.Context(), `lock table rebase.claims`) // as vacuum does when it shortens the table
			require.NoError(t, err)
			done := make(chan error, 1)
			go func() { done <- c.step(s) }()
			for range c.rounds {
				r.LockTimesOut()
			}
			require.NoError(t, tx.Commit(t.Context()))
			require.NoError(t, harness.Await(t, done))
			require.Equal(t, c.running, r.Count(`status = 'running'`))
		})
	}
}
