package compat

import (
	"bytes"
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/webhook"
)

func TestTheDataOfAllFeaturesOfAReleaseWorksAfterTheMigration(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	eachSince(t, secondRelease, useFeatures)
}

func useFeatures(t *testing.T, release string) {
	r, ctx := harness.NewRigOn(t, pgtest.Empty(t)), t.Context()
	run(t, build(t, release, "features"), r.Pool)
	require.NoError(t, r.Q.Migrate(ctx))

	require.Equal(t, 4, r.Once("job", nil, func(ctx context.Context, job *rebase.Job) error {
		for child, err := range r.Q.Jobs(ctx, rebase.Filter{Parent: job.ID}) {
			require.NoError(t, err)
			require.NotNil(t, child.FinishedAt)
			require.Equal(t, child.Task == "page", string(child.Result) == `"done"`)
		}
		return nil
	}), "three parents and a child")
	require.Equal(t, 2, r.Once("keyed", nil, harness.Succeed))
	require.Equal(t, 2, r.Count(`task = 'keyed' and payload = '2' and status = 'succeeded'`))
	made, err := r.Q.Enqueue(ctx, "page", 0, &rebase.EnqueueOptions{IdempotencyKey: "unique", UniqueFor: time.Hour})
	require.NoError(t, err)
	require.True(t, made.Duplicate)
	require.Equal(t, 1, r.Once("limited", nil, harness.Succeed), "one lane is paused")
	require.NoError(t, r.Q.FireSchedule(ctx, "interval"))

	id, saved := harness.Ask[int64](r, `select id from rebase.jobs where task = 'import'`), 0
	require.Equal(t, rebase.Progress{Done: 5, Total: 10, Note: "rows"}, r.Job(id).Progress)
	require.NoError(t, r.Q.Retry(ctx, id))
	r.Once("import", nil, func(_ context.Context, job *rebase.Job) error {
		require.NoError(t, job.Saved(&saved))
		return rebase.Permanent(harness.ErrBoom)
	})
	require.Equal(t, 5, saved)
	r.Exec(`select rebase.publish('order.paid', '2')`)
	for _, subscriber := range []string{"alert", "ship"} {
		require.Equal(t, 2, r.Once(subscriber, nil, harness.Succeed), "an event of each release")
	}

	sealer, err := webhook.AESGCM(bytes.Repeat([]byte{7}, 32))
	require.NoError(t, err)
	store := webhook.NewPGStore(r.Pool, sealer)
	require.NoError(t, store.Migrate(ctx))
	endpoint, err := store.Endpoint(ctx, "shop")
	require.NoError(t, err)
	require.Equal(t, []string{"order.paid"}, endpoint.Events)
}

// The worker runs during the migration. Its families do not need a new worker, and its nudges do no harm when one starts.
func TestTheSecondReleaseFinishesFamiliesAloneOnTheNewSchema(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRigOn(t, pgtest.Empty(t))
	run(t, build(t, secondRelease, "features"), r.Pool)
	start(t, build(t, secondRelease, "worker"), r.Pool, "job")
	const done = "bool_and(status = 'succeeded') filter (where task = 'job')"
	until(t, r.Pool, done) // includes its first sweep
	require.NoError(t, r.Q.Migrate(t.Context()))
	r.Ends(r.Enqueue("job", &rebase.EnqueueOptions{Children: []rebase.Item{{Task: "job"}}}), rebase.StatusSucceeded)
	require.Zero(t, r.Once("job", nil, harness.Succeed))
	require.Zero(t, harness.Ask[int](r, `select count(*) from rebase.nudges`))
}
