package insert_test

// The documented limits of topics and keys.

import (
	"context"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/store/insert"
	"github.com/rebasejobs/rebase/internal/test/harness"
)

func TestAChainOfDeadLettersEndsAfterTenEvents(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	const a, b rebase.Task[any] = "a:1:2", "b"
	w := r.Worker(nil)
	a.Failed().Subscribe(w, b)
	b.Failed().Subscribe(w, a)
	for _, task := range []rebase.Task[any]{a, b} {
		task.Handle(w, func(context.Context, *rebase.Job, any) error { return rebase.Permanent(nil) }, nil)
	}
	// The keys only look like those of events.
	r.Enqueue("b", harness.Keyed("failed:b:1:1"))
	r.Enqueue("b", harness.Keyed("failed:b:99999999999999999999:1"))
	running := r.Start(w)
	r.Until(func() bool { return r.Count(`finished_at is null`) == 0 || r.Count(`true`) > 22 }, "the chains end")
	require.NoError(t, running.Stop())
	require.Equal(t, 22, r.Count(`true`))
	require.Len(t, r.Log.Matching("ERROR", "a dead letter was not published", "task=b"), 2)
}

func TestNoEndedJobIsReadForSubscribersUnlessThereIsASubscription(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	ids := r.EnqueueMany("t", 3, nil)
	scans := func() int {
		tx := r.Begin(pgx.TxOptions{})
		count := func() (n int) {
			const scansSQL = `select seq_scan + idx_scan from pg_stat_xact_user_tables where relid = 'rebase.jobs'::regclass`
			require.NoError(t, tx.QueryRow(t.Context(), scansSQL).Scan(&n))
			return n
		}
		before := count()
		_, err := tx.Exec(t.Context(), insert.Statements["endedSQL"], ids, 0)
		require.NoError(t, err)
		return count() - before
	}
	require.Zero(t, scans())
	r.Exec(`insert into rebase.subscriptions values ('failed:t', 'subscriber')`)
	require.GreaterOrEqual(t, scans(), len(ids))
}

func TestTopicsAndKeysThatJoinToOneTextAreOneKey(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	r.Exec(`insert into rebase.subscriptions values ('order', 't'), ('order:paid', 't')`)
	tx := r.Begin(pgx.TxOptions{})
	made := 0
	for topic, key := range map[rebase.Topic[any]]string{"order": "paid:7", "order:paid": "7"} {
		n, err := topic.PublishTx(t.Context(), r.Q, tx, nil, harness.Keyed(key))
		require.NoError(t, err)
		made += n
	}
	require.Equal(t, 1, made)
}

func TestRepeatableReadAppliesItsSnapshotToSubscriptionsAndKeys(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	id := r.Enqueue("t", harness.Keyed("k"))
	tx := r.Begin(pgx.TxOptions{IsoLevel: pgx.RepeatableRead})
	_, err := tx.Exec(t.Context(), `select`)
	require.NoError(t, err)
	r.Exec(`insert into rebase.subscriptions values ('topic', 't')`)
	r.Claimed(id)

	n, err := rebase.Topic[any]("topic").PublishTx(t.Context(), r.Q, tx, nil, nil)
	require.NoError(t, err)
	require.Zero(t, n)
	_, err = r.Q.EnqueueTx(t.Context(), tx, "t", nil, &options{IdempotencyKey: "k", Replace: true})
	harness.RequireState(t, err, "40001")
}
