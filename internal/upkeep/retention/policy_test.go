package retention_test

// Retention belongs to the queue: workers store it in one row, and follow that row.

import (
	"context"
	"fmt"
	"math"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/rebasetest"
)

const day = 24 * time.Hour

func keeping(succeeded, failed time.Duration) *rebase.WorkerOptions {
	return &rebase.WorkerOptions{Retention: rebase.Retention{Succeeded: succeeded, Failed: failed}}
}

func discard(context.Context, pgx.Tx, []*rebase.Job) error { return nil }

func finished(r *harness.Rig) int { return r.Count("finished_at is not null") }

// The service that has set the Retention is down. The script handles the task of the old jobs, or no worker does.
func TestAWorkerWithoutARetentionKeepsWhatTheQueueKeeps(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	for _, indefinitely := range []time.Duration{-1, math.MinInt64, math.MaxInt64} {
		r := harness.NewRig(t)
		r.Once("payout", keeping(indefinitely, 90*day), harness.Succeed)
		aged(r, "89 days")
		aged(r, "91 days")
		r.Exec("delete from rebase.jobs where finished_at is null")
		for _, task := range []string{"thumbnail", "old"} {
			r.Once(task, nil, harness.Succeed)
			require.Equal(t, 4, r.Count("status in ('succeeded', 'cancelled')"))
			require.Equal(t, []string{"89 days"}, harness.List[string](r, "select meta ->> 'age' from rebase.jobs where dead"))
		}
		require.Empty(t, r.Log.Matching("WARN", "etention"))
	}
}

func TestAWorkerFollowsARetentionThatIsStoredAfterItsStart(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	follower := purger(r, nil, nil)
	require.NoError(t, follower.Purge())
	require.Zero(t, harness.Ask[int](r, "select count(*)::int from rebase.retention_policy"), "a default is not a setting")

	r.Once("payout", keeping(time.Hour, -1), harness.Succeed)
	aged(r, "2 hours")
	aged(r, "1 year")
	require.NoError(t, follower.Purge())
	require.Equal(t, 2, finished(r))
	require.Equal(t, 2, r.Count("dead"))
}

func TestOnlyAWorkerWithAnArchiveDeletesFromAQueueThatHasOne(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	earlier := purger(r, keeping(day, day), nil)
	require.NoError(t, earlier.Purge())
	archiver := purger(r, nil, discard)
	require.NoError(t, archiver.Purge())
	aged(r, "1 year")

	follower := purger(r, nil, nil)
	require.NoError(t, follower.Purge())
	require.NoError(t, follower.Purge())
	require.Equal(t, 3, finished(r))
	require.Len(t, r.Log.Matching("WARN", "deletes no old jobs"), 1)
	require.NoError(t, earlier.Purge())
	require.Equal(t, 3, finished(r))

	require.NoError(t, archiver.Purge())
	require.Zero(t, finished(r))
}

func TestADeployThatOnlyAddsAnArchiveStopsTheDeletionsOfOldWorkers(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	old := purger(r, keeping(day, day), nil)
	require.NoError(t, old.Purge())
	require.NoError(t, purger(r, keeping(day, day), discard).Purge())
	aged(r, "1 year")
	require.NoError(t, old.Purge())
	require.Equal(t, 3, finished(r))
}

func TestAnOldWorkerStopsItsSweepWhenADeployKeepsJobsLonger(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	for _, longer := range []time.Duration{-1, 400 * day} {
		r := harness.NewRig(t)
		aged(r, "1 year")
		old := purger(r, keeping(day, day), nil)
		old.PurgePart(1)
		require.NoError(t, old.PurgeNext())
		require.Equal(t, 2, finished(r))

		r.Once("new", keeping(longer, longer), harness.Succeed)
		require.NoError(t, old.Purge())
		require.NoError(t, old.Purge())
		require.NoError(t, purger(r, nil, nil).Purge())
		require.Equal(t, 2, finished(r))
		require.Len(t, r.Log.Matching("WARN", "another Retention"), 1)
	}
}

func TestAWorkerNeverDeletesWhatItsOwnRetentionKeeps(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	careful := purger(r, keeping(-1, -1), nil)
	require.NoError(t, careful.Purge())
	r.Once("other", keeping(day, day), harness.Succeed)
	aged(r, "1 year")
	require.NoError(t, careful.Purge())
	require.Equal(t, 3, finished(r))
}

func TestAZeroTimeNeverShortensWhatAnotherServiceKeeps(t *testing.T) {
	t.Parallel()
	for _, long := range []time.Duration{-1, 400 * day} {
		for _, c := range []struct {
			payouts, thumbnails *rebase.WorkerOptions
			kept                []string
		}{
			{keeping(0, long), keeping(time.Hour, 0), []string{"failed"}},
			{keeping(long, 0), keeping(0, time.Hour), []string{"cancelled", "succeeded"}},
		} {
			r := harness.NewRig(t)
			require.NoError(t, purger(r, c.payouts, nil).Purge())
			aged(r, "1 year")
			require.NoError(t, purger(r, c.thumbnails, nil).Purge())
			require.Equal(t, c.kept, harness.List[string](r, "select status from rebase.jobs where finished_at is not null order by 1"))
			require.Empty(t, r.Log.Matching("WARN", "another Retention"))
		}
	}
}

func TestNoServiceRemovesTheArchiveOfAnotherOne(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	require.NoError(t, purger(r, nil, discard).Purge())
	aged(r, "1 year")
	for _, times := range []*rebase.WorkerOptions{keeping(time.Hour, 0), keeping(0, time.Hour), keeping(time.Hour, time.Hour)} {
		require.NoError(t, purger(r, times, nil).Purge())
	}
	require.Equal(t, 3, finished(r))
	require.Len(t, r.Log.Matching("WARN", "deletes no old jobs", "pass an Archive that returns nil"), 3)
	require.NoError(t, purger(r, nil, discard).Purge())
	require.Zero(t, finished(r))
}

func TestAServiceThatRemovesAShortTimeGetsTheDefault(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	require.NoError(t, purger(r, keeping(time.Hour, time.Hour), nil).Purge())
	aged(r, "1 day")
	require.NoError(t, purger(r, keeping(time.Hour, 0), nil).Purge())
	require.NoError(t, purger(r, nil, nil).Purge())
	require.Equal(t, 1, finished(r))
	require.Equal(t, 1, r.Count("dead"))
}

func TestTwoExplicitTimesReplaceTheStoredOnes(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	require.NoError(t, purger(r, keeping(-1, -1), nil).Purge())
	r.Once("other", keeping(3*day, 30*day), harness.Succeed)
	aged(r, "29 days")
	aged(r, "31 days")
	r.Once("other", nil, harness.Succeed)
	require.Equal(t, []string{"29 days"}, harness.List[string](r, "select meta ->> 'age' from rebase.jobs where finished_at is not null"))
}

func TestATestOfAHandlerStoresNoRetention(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	w := r.Worker(keeping(day, day))
	w.Register("t", harness.Succeed, nil)
	r.Enqueue("t", nil)
	tx := r.Begin(pgx.TxOptions{})
	rebasetest.WorkAll(t, tx, w)
	require.NoError(t, tx.Commit(t.Context()))
	require.Zero(t, harness.Ask[int](r, "select count(*)::int from rebase.retention_policy"))
}

func TestAWorkerWarnsIfItsRetentionKeepsLessThanTheOneThatItReplaces(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	warnings := func(opts *rebase.WorkerOptions, archive func(context.Context, pgx.Tx, []*rebase.Job) error) int {
		before := len(r.Log.Matching("WARN", "keeps less"))
		w := purger(r, opts, archive)
		require.NoError(t, w.Purge())
		require.NoError(t, w.Purge())
		return len(r.Log.Matching("WARN", "keeps less")) - before
	}
	require.Zero(t, warnings(keeping(day, day), nil), "the first setting")
	require.Zero(t, warnings(keeping(0, -1), discard), "it keeps more")
	require.Zero(t, warnings(keeping(0, -1), discard), "a restart")
	require.Equal(t, 1, warnings(keeping(day, 30*day), nil))
	line := fmt.Sprint(r.Log.Matching("WARN", "keeps less"))
	require.Contains(t, line, "Succeeded: 72h0m0s, Failed: indefinitely, Archive: true")
	require.Contains(t, line, "Succeeded: 24h0m0s, Failed: 720h0m0s, Archive: true")
	require.Equal(t, 1, warnings(keeping(time.Hour, 0), nil))
	require.Equal(t, 1, warnings(keeping(time.Hour, day), discard))
	require.Zero(t, warnings(keeping(time.Hour, day), nil), "the Archive stays")
}

func TestARetentionThatSetsOrChangesOnlyOneTimeIsStored(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	for _, c := range []struct {
		deployed *rebase.WorkerOptions
		kept     []string
	}{
		{keeping(0, -1), []string{"failed"}},
		{keeping(-1, -1), []string{"cancelled", "failed", "succeeded"}},
		{keeping(0, day), []string{"cancelled", "succeeded"}},
	} {
		r.Exec("delete from rebase.jobs")
		require.NoError(t, purger(r, c.deployed, nil).Purge())
		aged(r, "1 year")
		require.NoError(t, purger(r, nil, nil).Purge())
		require.Equal(t, c.kept, harness.List[string](r, "select status from rebase.jobs where finished_at is not null order by 1"))
	}
}

func TestAWorkerDeletesNothingUntilItHasStoredAndReadTheRetention(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	aged(r, "1 year")
	setter, follower := purger(r, keeping(-1, day), nil), purger(r, nil, nil)
	r.Exec("alter table rebase.retention_policy rename archive to hidden")
	require.Error(t, setter.Purge())
	require.Error(t, follower.Purge())
	require.Equal(t, 3, finished(r))

	r.Exec("alter table rebase.retention_policy rename hidden to archive")
	require.NoError(t, setter.Purge())
	require.NoError(t, follower.Purge())
	require.Equal(t, 2, finished(r))
}

// In nanoseconds, 585 years would overflow to less than a year.
func TestAStoredTimeThatADurationCannotHoldKeepsJobsIndefinitely(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	r.Exec("insert into rebase.retention_policy (succeeded, failed, archive) values ('585 years', '585 years', false)")
	aged(r, "1 year")
	require.NoError(t, purger(r, nil, nil).Purge())
	require.Equal(t, 3, finished(r))
}
