package recorder_test

// The ledger's rows go along with results, and are no reason to keep those waiting.

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/internal/worker/dispatch"
	"github.com/rebasejobs/rebase/internal/worker/recorder"
)

// A row of the ledger that can't be deleted blames no result, and is left to a reaper.
func TestALedgerRowThatCannotGoBlocksNoResult(t *testing.T) {
	pgtest.InRaceCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	r.Exec("create sequence tries")
	r.Exec(`create function refuse() returns trigger language plpgsql as $$ begin perform nextval('public.tries'); raise exception 'no'; end $$`)
	r.Exec(`create trigger refuse before delete on rebase.claims for each row execute function refuse()`)
	w := r.Worker(nil)
	w.Register("x", harness.Succeed, nil)
	s := r.Start(w)
	for range 5 {
		r.Ends(r.Enqueue("x", nil), rebase.StatusSucceeded)
	}
	require.NoError(t, s.Stop())
	require.Empty(t, r.Log.Matching("recording a result failed"))
	require.LessOrEqual(t, harness.Ask[int](r, "select last_value::int from tries"), 6, "each is tried once")

	r.Exec("drop trigger refuse on rebase.claims")
	r.Enqueue("x", nil)
	require.Equal(t, 1, r.Once("x", nil, harness.Succeed), "RunOnce ends")
}

// While another session has locked the ledger, as an index build does, results that need no
// ledger are recorded.
func TestALockedLedgerBlocksNoResult(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	release, begun := make(chan struct{}), make(chan struct{}, 2)
	r.Handle("x", &rebase.WorkerOptions{Concurrency: 2, PollOnly: true}, func(context.Context, *rebase.Job) error {
		begun <- struct{}{}
		<-release
		return nil
	})
	first := r.Enqueue("x", nil) // a claim each
	harness.Await(t, begun)
	second := r.Enqueue("x", nil)
	harness.Await(t, begun)
	tx, err := r.Pool.Begin(t.Context())
	require.NoError(t, err)
	defer func() { _ = tx.Rollback(context.Background()) }()
	_, err = tx.Exec(t.Context(), "lock table rebase.claims in share mode")
	require.NoError(t, err)
	close(release)
	r.Ends(first, rebase.StatusSucceeded)
	r.Ends(second, rebase.StatusSucceeded)
	require.Empty(t, r.Log.Matching("recording a result failed"))
	require.NoError(t, tx.Rollback(t.Context()))
	r.Expire()
	r.Until(func() bool {
		r.Reap()
		return harness.Ask[int](r, "select count(*)::int from rebase.claims") == 0
	}, "a reaper deletes the ledger's rows")
}

// Guarantee 3. The jobs still have their tokens, as after a failover that has lost their results. The reaper needs the row.
func TestTheLedgerKeepsAClaimOfAnotherServerWhateverElseIsInItsRound(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	s := harness.NewStepper(t, r.Pool, nil, "x")
	claim := func() *dispatch.Claim {
		r.Enqueue("x", nil)
		holds, err := s.Claim("x", 1, false, false)
		require.NoError(t, err)
		return holds[0].Claim
	}
	former, current := claim(), claim()
	former.Server = former.Server.Add(-time.Hour)
	for _, round := range [][]*dispatch.Claim{{former}, {former, current}, {current, former}} {
		require.NoError(t, s.Results.Round(t.Context(), harness.Patience, recorder.Over(round)))
		require.Contains(t, harness.List[int64](r, "select token from rebase.claims"), former.Token)
	}
}
