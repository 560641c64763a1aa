package behaviour_test

// Options.Meta gives each new job the entries of its caller's context.

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/cluster"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/otherschema"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/webhook"
)

type metaKey struct{}

func withMeta(ctx context.Context, meta map[string]string) context.Context {
	return context.WithValue(ctx, metaKey{}, meta)
}

func metaOf(ctx context.Context) map[string]string {
	meta, _ := ctx.Value(metaKey{}).(map[string]string)
	return meta
}

func errorOf[T any](_ T, err error) error { return err }

func TestEachWayToEnqueueAddsTheEntriesOfItsContextOnce(t *testing.T) {
	t.Parallel()
	var calls atomic.Int64
	r := harness.NewRigWith(t, pgtest.New(t), &rebase.Options{Meta: func(ctx context.Context) map[string]string {
		calls.Add(1)
		return metaOf(ctx)
	}})
	const topic rebase.Topic[int] = "topic"
	w := r.Worker(nil)
	topic.Subscribe(w, "first")
	topic.Subscribe(w, "second")
	require.NoError(t, errorOf(w.RunOnce(t.Context())))
	endpoint := webhook.Endpoint{URL: "https://shop.test", Secrets: []webhook.Secret{webhook.NewSecret()}, Events: []string{"paid"}}
	hooks := webhook.New(r.Q, webhook.Static(map[string]webhook.Endpoint{"a": endpoint, "b": endpoint}), nil)
	family := &rebase.EnqueueOptions{Children: []rebase.Item{{Task: "child", Options: &rebase.EnqueueOptions{Children: []rebase.Item{{Task: "grandchild"}}}}}}

	for name, way := range map[string]struct {
		jobs    int
		enqueue func(context.Context, pgx.Tx) error
	}{
		"Enqueue":  {1, func(ctx context.Context, _ pgx.Tx) error { return errorOf(r.Q.Enqueue(ctx, "t", 1, nil)) }},
		"children": {3, func(ctx context.Context, tx pgx.Tx) error { return errorOf(r.Q.EnqueueTx(ctx, tx, "t", 1, family)) }},
		"an event": {2, func(ctx context.Context, tx pgx.Tx) error { return errorOf(topic.PublishTx(ctx, r.Q, tx, 1, nil)) }},
		"a batch": {2, func(ctx context.Context, _ pgx.Tx) error {
			return errorOf(r.Q.EnqueueMany(ctx, []rebase.Item{{Task: "t"}, {Task: "t"}}))
		}},
		"a signal": {1, func(ctx context.Context, tx pgx.Tx) error {
			return errorOf(rebase.Signal[int]("s").SendOrStartTx(ctx, r.Q, tx, rebase.Item{Task: "t", Options: harness.Keyed("k")}, 1))
		}},
		"webhooks": {2, func(ctx context.Context, tx pgx.Tx) error {
			return errorOf(hooks.Publish(ctx, tx, webhook.Delivery{Event: "paid", Body: []byte(`{}`)}))
		}},
	} {
		calls.Store(0)
		ctx := withMeta(t.Context(), map[string]string{"way": name})
		require.NoError(t, pgx.BeginFunc(ctx, r.Pool, func(tx pgx.Tx) error { return way.enqueue(ctx, tx) }), name)
		require.Equal(t, way.jobs, r.Count(`meta ->> 'way' = $1`, name), name)
		require.EqualValues(t, 1, calls.Load(), name)
	}
	require.Zero(t, r.Count(`meta is null`))
}

func TestANodeOfAClusterAddsTheEntriesOfTheContext(t *testing.T) {
	otherschema.SkipCluster(t)
	t.Parallel()
	r := harness.NewRigWith(t, pgtest.New(t), &rebase.Options{Meta: metaOf})
	node, err := cluster.New([]*cluster.Node{{Name: "a", Pool: r.Pool, Queue: r.Q}}, nil).Named(t.Context(), "a")
	require.NoError(t, err)
	ctx := withMeta(t.Context(), map[string]string{"tenant": "7"})
	require.NoError(t, pgx.BeginFunc(ctx, r.Pool, func(tx pgx.Tx) error { return errorOf(node.Queue.EnqueueTx(ctx, tx, "t", 1, nil)) }))
	require.Equal(t, 1, r.Count(`meta ->> 'tenant' = '7'`))
}

func TestAJobsOwnEntryTakesPrecedenceAndNeitherMapChanges(t *testing.T) {
	t.Parallel()
	r := harness.NewRigWith(t, pgtest.New(t), &rebase.Options{Meta: metaOf})
	shared, own := map[string]string{"tenant": "7", "request": "r"}, map[string]string{"tenant": "8"}
	id := harness.One(t)(r.Q.Enqueue(withMeta(t.Context(), shared), "t", nil, &rebase.EnqueueOptions{Meta: own}))
	require.Equal(t, map[string]string{"tenant": "8", "request": "r"}, r.Job(id).Meta)
	require.Equal(t, map[string]string{"tenant": "7", "request": "r"}, shared)
	require.Equal(t, map[string]string{"tenant": "8"}, own)
}

func TestAScheduleDoesNotInheritTheRequestThatStoresIt(t *testing.T) {
	t.Parallel()
	r := harness.NewRigWith(t, pgtest.New(t), &rebase.Options{Meta: metaOf})
	ctx := withMeta(t.Context(), map[string]string{"request": "r"})
	require.NoError(t, pgx.BeginFunc(ctx, r.Pool, func(tx pgx.Tx) error {
		return r.Q.SetScheduleTx(ctx, tx, rebase.Schedule{ID: "s", Cron: "@yearly", Task: "t"})
	}))
	require.NoError(t, r.Q.FireSchedule(ctx, "s"))
	require.Equal(t, 1, r.Count(`meta is null`))
}

func TestInvalidEntriesOfTheContextLeaveTheTransactionUsable(t *testing.T) {
	t.Parallel()
	r := harness.NewRigWith(t, pgtest.New(t), &rebase.Options{Meta: metaOf})
	require.NoError(t, pgx.BeginFunc(t.Context(), r.Pool, func(tx pgx.Tx) error {
		for _, value := range []string{"a\x00b", strings.Repeat("x", 16<<10)} {
			_, err := r.Q.EnqueueTx(withMeta(t.Context(), map[string]string{"tenant": value}), tx, "t", nil, nil)
			invalid, ok := errors.AsType[*rebase.PayloadError](err)
			require.True(t, ok, "%v", err)
			require.Equal(t, "meta", invalid.Field)
		}
		return errorOf(r.Q.EnqueueTx(t.Context(), tx, "t", nil, nil))
	}))
	require.Equal(t, 1, r.Count(`true`))
}
