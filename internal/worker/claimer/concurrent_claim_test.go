package claimer_test

// Many workers claim at the same time, on servers and roles whose settings work against them,
// and each job goes to exactly one worker. No worker gets more jobs than it requested.

import (
	"fmt"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/internal/test/stepper"
)

// hostileSettings are settings of a role or pool that a worker must not depend on.
var hostileSettings = map[string]map[string]string{
	"repeatable read": {"default_transaction_isolation": "repeatable read"},
	"serializable":    {"default_transaction_isolation": "serializable", "default_transaction_deferrable": "on"},
	"no index scans":  {"enable_indexscan": "off", "enable_indexonlyscan": "off", "enable_bitmapscan": "off", "enable_tidscan": "off"},
	"no joins":        {"enable_nestloop": "off", "enable_hashjoin": "off", "enable_mergejoin": "off"},
	"nested loops":    {"enable_hashjoin": "off", "enable_mergejoin": "off", "enable_material": "off", "enable_memoize": "off"},
	"hash joins":      {"enable_nestloop": "off", "enable_indexscan": "off"},
	"jit":             {"jit": "on", "jit_above_cost": "1", "jit_inline_above_cost": "1", "jit_optimize_above_cost": "1"},
	"parallel":        {"max_parallel_workers_per_gather": "4", "parallel_setup_cost": "0", "parallel_tuple_cost": "0", "min_parallel_table_scan_size": "0"},
	"custom plans":    {"plan_cache_mode": "force_custom_plan", "random_page_cost": "1000", "cpu_index_tuple_cost": "1000"},
	"read only":       {"default_transaction_read_only": "on"},
}

// Four workers under hostileSettings settings deliver each job once, and each row records this.
func TestEachJobIsDeliveredOnceWhateverTheSettingsOfTheRole(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	for name, settings := range hostileSettings {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			pool := pgtest.New(t)
			_, err := pool.Exec(t.Context(), "alter table rebase.jobs set (autovacuum_enabled = off)")
			require.NoError(t, err)
			_, err = pool.Exec(t.Context(), "analyze rebase.jobs, rebase.claims") // of empty tables
			require.NoError(t, err)
			ids := harness.EnqueueMany(t, pool, "count", 1500, nil)
			count := harness.NewTally()
			var workers []*rebase.Worker
			for range 4 {
				q := rebase.New(harness.WithSettings(t, pool, settings), &rebase.Options{Logger: harness.Quiet()})
				w := rebase.NewWorker(q, &rebase.WorkerOptions{Concurrency: 10})
				w.Register("count", count.Handle, nil)
				workers = append(workers, w)
			}
			harness.Drain(t, pool, workers...)
			count.Once(t, ids)
			// A job can have several runs: on a busy machine, a worker gives back jobs that it has claimed ahead and has not started.
			var odd int
			require.NoError(t, pool.QueryRow(t.Context(),
				"select count(*) from rebase.jobs where status <> 'succeeded' or attempts <> 1 or runs = 1 and history is not null").Scan(&odd))
			require.Zero(t, odd)
		})
	}
}

// Claimers that claim at the same moment, over and over, never get more jobs than they
// requested, and no job twice, whatever plans the role's settings suggest.
func TestConcurrentClaimsNeverGetMoreThanAskedAndNoJobTwice(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"nested loops", "hash joins", "repeatable read", "no index scans"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			pool := pgtest.New(t)
			ids := harness.EnqueueMany(t, pool, "count", 1000, nil)
			const claimers = 6
			got := make(chan int64, 2*len(ids))
			var all sync.WaitGroup
			for i := range claimers {
				s := harness.NewStepper(t, harness.WithSettings(t, pool, hostileSettings[name]), nil, "count")
				all.Go(func() {
					if err := claimAll(s, 3+i, got); err != nil {
						t.Errorf("claimer %d: %v", i, err)
					}
				})
			}
			all.Wait()
			close(got)
			seen := map[int64]bool{}
			for id := range got {
				require.False(t, seen[id], "job %d was claimed twice", id)
				seen[id] = true
			}
			require.Len(t, seen, len(ids))
		})
	}
}

// claimAll claims n at a time until nothing is left.
func claimAll(s *stepper.Stepper, n int, got chan<- int64) error {
	for {
		holds, err := s.Claim("count", n, true, false)
		switch {
		case err != nil:
			return err
		case len(holds) > n:
			return fmt.Errorf("asked for %d, got %d", n, len(holds))
		case len(holds) == 0:
			return nil
		}
		for _, h := range holds {
			got <- h.Job().ID
		}
	}
}

// A worker whose lease ran out unnoticed claims the same job again: its first attempt has
// ended with that, and isn't kept alive by the second one's renewals.
func TestAWorkerThatClaimsItsOwnLostJobEndsTheFirstAttempt(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t)
	s := harness.NewStepper(t, pool, nil, "count")
	harness.EnqueueMany(t, pool, "count", 1, nil)
	first, err := s.Claim("count", 1, true, false)
	require.NoError(t, err)
	require.Len(t, first, 1)
	s.Begin(first[0])
	for _, table := range []string{"jobs", "claims"} {
		_, err = pool.Exec(t.Context(), "update rebase."+table+" set locked_until = now() - interval '1 s'")
		require.NoError(t, err)
	}
	require.NoError(t, s.Reap())
	second, err := s.Claim("count", 1, false, false)
	require.NoError(t, err)
	require.Len(t, second, 1)
	require.Equal(t, first[0].Job().ID, second[0].Job().ID)
	require.NoError(t, s.Renew())
	require.True(t, first[0].Settled())
	require.False(t, second[0].Settled())
	require.EqualValues(t, 1, s.LostLeases())
}

// A job that is due again immediately may be claimed again before the reply to its result
// arrives. The attempt has not lost its lease, and the reply is authoritative.
func TestAResultStandsWhenItsJobIsClaimedAgainBeforeTheReply(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t)
	s := harness.NewStepper(t, pool, nil, "count")
	harness.EnqueueMany(t, pool, "count", 1, nil)
	first, err := s.Claim("count", 1, true, false)
	require.NoError(t, err)
	s.Begin(first[0])
	s.Finish(first[0], rebase.Snooze(0))
	var second []stepper.Hold
	require.NoError(t, s.RecordLate(func() {
		second = harness.ClaimNow(t, pool, s)
		require.False(t, first[0].Settled(), "only the reply settles the attempt")
	}, false))
	require.True(t, first[0].Settled())
	require.False(t, second[0].Settled())
	require.Zero(t, s.LostLeases())
	s.Begin(second[0])
	s.Finish(second[0], nil)
	require.NoError(t, s.Record())
	require.Zero(t, s.LostLeases())
}

// The same, but the reply never arrives: the worker reads the row, and the second attempt
// continues.
func TestALostReplyOfAJobThatIsClaimedAgainLeavesTheSecondAttemptAlone(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t)
	s := harness.NewStepper(t, pool, nil, "count")
	harness.EnqueueMany(t, pool, "count", 1, nil)
	first, err := s.Claim("count", 1, true, false)
	require.NoError(t, err)
	s.Begin(first[0])
	s.Finish(first[0], rebase.Snooze(0))
	var second []stepper.Hold
	require.NoError(t, s.RecordLate(func() {
		second = harness.ClaimNow(t, pool, s)
		s.Begin(second[0])
		s.Finish(second[0], harness.ErrBoom)
	}, true))
	require.NoError(t, s.Record())
	require.True(t, first[0].Settled())
	require.True(t, second[0].Settled())
	require.EqualValues(t, 1, s.LostLeases(), "all that is known of the first attempt is that its lease was lost")
	job, err := rebase.New(pool, nil).Job(t.Context(), second[0].Job().ID)
	require.NoError(t, err)
	require.Equal(t, "boom", job.LastError)
	require.Equal(t, 1, job.Attempts)
	require.Equal(t, 2, job.Runs)
}
