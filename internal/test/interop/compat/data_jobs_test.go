package compat

// Jobs, schedules, keys, limits, subscriptions and webhook endpoints that a release has stored.

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/webhook"
)

// remember reads the n rows of a relation. The returned function requires that they still exist with their values. A
// migration may add columns.
func remember(r *harness.Rig, relation string, n int) (requireKept func()) {
	before := harness.List[string](r, `select to_jsonb(x)::text from `+relation+` x`)
	require.Len(r.T, before, n)
	return func() {
		changed := `select old from unnest($1::text[]) old where not exists (select from ` + relation + ` x where to_jsonb(x) @> old::jsonb)`
		require.Empty(r.T, harness.List[string](r, changed, before))
	}
}

// migratedStore returns a store with the key of the programs.
func migratedStore(r *harness.Rig) *webhook.PGStore {
	sealer, err := webhook.AESGCM(bytes.Repeat([]byte{7}, 32))
	require.NoError(r.T, err)
	store := webhook.NewPGStore(r.Pool, sealer)
	require.NoError(r.T, store.Migrate(r.T.Context()))
	return store
}

// requireEndpoint requires the sealed values that the programs give each endpoint.
func requireEndpoint(t *testing.T, store *webhook.PGStore, id string) webhook.Endpoint {
	endpoint, err := store.Endpoint(t.Context(), id)
	require.NoError(t, err)
	require.Equal(t, "https://example.org/hooks", endpoint.URL)
	require.Len(t, endpoint.Secrets, 1)
	require.Equal(t, "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw", endpoint.Secrets[0].Reveal())
	return endpoint
}

func TestTheJobsAndSchedulesOfAReleaseAreKeptAndFinished(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	eachSince(t, schema3, func(t *testing.T, release string) {
		r, ctx := harness.NewRigOn(t, pgtest.Empty(t)), t.Context()
		run(t, build(t, release, "fill"), r.Pool)
		requireJobs := remember(r, `rebase.jobs`, 140)
		requireSchedules := remember(r, `rebase.schedules`, 2)
		require.NoError(t, r.Q.Migrate(ctx))
		requireJobs()
		requireSchedules()

		for task, lastError := range map[string]string{"good": "", "bad": "no such account", "flaky": "try again"} {
			ids := r.Listed(rebase.Filter{Task: task})
			require.Len(t, ids, 20)
			slices.Sort(ids)
			for i, id := range ids {
				job := r.Job(id)
				require.Equal(t, fmt.Sprint(i), string(job.Payload))
				require.Equal(t, fmt.Sprint("lane", i%3), job.Lane)
				require.Equal(t, map[string]string{"n": fmt.Sprint(i)}, job.Meta)
				require.Equal(t, lastError, job.LastError)
			}
			require.NotZero(t, r.Explain(ids[0]).Reason)
		}

		redriven, err := r.Q.Redrive(ctx, rebase.Filter{Task: "bad"}, 0)
		require.NoError(t, err)
		require.Equal(t, 20, redriven)
		for _, schedule := range []string{"daily", "paused"} {
			require.NoError(t, r.Q.FireSchedule(ctx, schedule))
		}
		_, err = r.Q.RunNow(ctx, rebase.Filter{Status: rebase.StatusPending})
		require.NoError(t, err)
		for task, jobs := range map[string]int{"bad": 20, "flaky": 20, "job": 82} {
			require.Equal(t, jobs, r.Once(task, nil, harness.Succeed), task)
		}
		require.Zero(t, r.Count(`status <> 'succeeded'`))
	})
}

func TestTheWebhookEndpointsOfAReleaseOpenAfterTheMigration(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	eachSince(t, schema3, func(t *testing.T, release string) {
		r := harness.NewRigOn(t, pgtest.Empty(t))
		run(t, build(t, release, "fill"), r.Pool)
		const hasEvents = `select exists (select from information_schema.columns where table_name ~ 'endpoints' and column_name = 'events')`
		require.Equal(t, release != schema3, harness.Ask[bool](r, hasEvents), "only version 1 of the table lacks the column")
		require.NoError(t, r.Q.Migrate(t.Context()))
		store := migratedStore(r)
		endpoint := requireEndpoint(t, store, "customer")
		require.Empty(t, endpoint.Events)

		endpoint.Events = []string{"order.paid"}
		require.NoError(t, store.Put(t.Context(), "customer", endpoint))
		require.Equal(t, endpoint.Events, requireEndpoint(t, store, "customer").Events)
	})
}

func TestTheDataOfAllFeaturesOfAReleaseWorksAfterTheMigration(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	eachSince(t, schema10, useFeatures)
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

	require.Equal(t, []string{"order.paid"}, requireEndpoint(t, migratedStore(r), "shop").Events)
}
