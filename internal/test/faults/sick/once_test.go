package sick_test

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func TestRunOnceSurvivesABriefLock(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	for _, c := range []struct {
		lock    string
		atStart bool
	}{
		{"jobs in share mode", false}, {"jobs", true}, {"schedules", true}, {"migrations", true},
	} {
		t.Run(c.lock, func(t *testing.T) {
			t.Parallel()
			r := harness.NewRig(t)
			r.EnqueueMany("t", 3, nil)
			var releaser sync.WaitGroup
			defer releaser.Wait()
			lock := sync.OnceFunc(func() {
				tx := r.Begin(pgx.TxOptions{})
				_, err := tx.Exec(t.Context(), `lock table rebase.`+c.lock)
				require.NoError(t, err)
				releaser.Go(func() {
					defer tx.Rollback(t.Context())
					if c.atStart {
						r.LockTimesOut()
						r.LockTimesOut()
						return
					}
					r.Logged(1, "recording a result failed")
				})
			})
			if c.atStart {
				lock()
			}
			n := r.Once("t", &rebase.WorkerOptions{Concurrency: 3}, func(context.Context, *rebase.Job) error {
				lock()
				return nil
			})
			require.Equal(t, 3, n)
			require.Equal(t, 3, r.Count(`status = 'succeeded' and runs = 1`))
		})
	}
}

func TestRunOnceReturnsTheErrorOfALockThatStays(t *testing.T) {
	t.Parallel()
	pgtest.InCheck(t)
	for _, atStart := range []bool{true, false} {
		t.Run(fmt.Sprint("at the start: ", atStart), func(t *testing.T) {
			t.Parallel()
			r := harness.NewRig(t)
			r.Enqueue("t", nil)
			lock := func(context.Context, *rebase.Job) error {
				_, err := r.Begin(pgx.TxOptions{}).Exec(t.Context(), `lock table rebase.jobs`)
				return err
			}
			if atStart {
				require.NoError(t, lock(t.Context(), nil))
			}
			w := r.Worker(&rebase.WorkerOptions{ShutdownTimeout: time.Second})
			w.Register("t", lock, nil)
			_, err := w.RunOnce(t.Context())
			require.ErrorContains(t, err, "55P03")
		})
	}
}
