package listing_test

// Filter.PayloadContains and Filter.EventKey.

import (
	"context"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
)

func TestPayloadContainsSelectsByTheTextOfThePayload(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	r.Exec(`insert into rebase.jobs (task, payload) values ('t', '{"to":"ann@example.com"}'), ('t', '{"to":"Zoë","off":"5%"}'), ('t', 'null')`)
	for text, want := range map[string][]int64{"ann@": {1}, "ANN@": {}, `"to": "`: {1, 2}, "Zoë": {2}, "%": {2}, "_": {}} {
		require.ElementsMatch(t, want, r.Listed(rebase.Filter{PayloadContains: text}), text)
	}
	_, err := r.Q.Count(t.Context(), rebase.Filter{PayloadContains: "\x00"})
	var invalid *rebase.PayloadError
	require.ErrorAs(t, err, &invalid)
	require.Equal(t, "PayloadContains", invalid.Field)
	n, err := r.Q.DeleteAll(t.Context(), rebase.Filter{PayloadContains: "ann@"})
	require.NoError(t, err)
	require.Equal(t, 1, n)
	require.Equal(t, []int64{2, 3}, r.Listed(rebase.Filter{}))
}

// No statement reads all payloads, in any order. A search that ends early can therefore be continued.
func TestASearchOfPayloadsProceedsInStretches(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	r.Exec(`insert into rebase.jobs (task, payload) select 't', to_jsonb(case when i in (3, 1198) then 'rare' else 'common' end) from generate_series(1, 1200) i`)
	all := harness.List[int64](r, `select id from rebase.jobs`)
	for _, f := range []rebase.Filter{
		{}, {Newest: true}, {Unfinished: true}, {Unfinished: true, Newest: true},
		{Status: rebase.StatusPending, Task: "t", Newest: true}, {IDs: rebase.IDs(all...), Unfinished: true},
	} {
		f.PayloadContains = "rare"
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		var found []int64
		for job, err := range r.Q.Jobs(ctx, f) {
			if cancel(); err != nil {
				require.ErrorIs(t, err, context.Canceled)
				require.NotContains(t, found, job.ID, "the last job that was examined")
				f.Cursor = job.Cursor()
				break
			}
			found = append(found, job.ID)
		}
		require.Len(t, found, 1)
		require.ElementsMatch(t, []int64{3, 1198}, append(found, r.Listed(f)...))
	}
}

func TestAnOperationLeavesAJobWhosePayloadHasChangedSinceItWasListed(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	r.Exec(`insert into rebase.jobs (task, payload) values ('t', '"old"'), ('t', '"old"')`)
	tx := r.Begin(pgx.TxOptions{})
	_, err := tx.Exec(t.Context(), `update rebase.jobs set payload = '"new"' where id = 2`)
	require.NoError(t, err)
	q := r.TracingRounds(func(*pgx.Conn, []*pgx.QueuedQuery) {
		if r.Status(1) == rebase.StatusCancelled {
			_ = tx.Commit(t.Context()) // fails in later rounds
		}
	}).Q
	n, err := q.CancelAll(t.Context(), rebase.Filter{PayloadContains: "old"}, "")
	require.NoError(t, err)
	require.Equal(t, 1, n)
	require.Equal(t, []int64{2}, r.Listed(rebase.Filter{PayloadContains: "new", Status: rebase.StatusPending}))
}

func TestEventKeySelectsTheEventsOfAllTopics(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	r.Exec(`insert into rebase.subscriptions (topic, task) values ('paid', 'mail'), ('shipped', 'mail')`)
	tx := r.Begin(pgx.TxOptions{})
	for _, key := range []string{"order-1", "other-order-1"} {
		for _, topic := range []rebase.Topic[int]{"paid", "shipped"} {
			_, err := topic.PublishTx(t.Context(), r.Q, tx, 1, &rebase.EnqueueOptions{IdempotencyKey: key})
			require.NoError(t, err)
		}
	}
	require.NoError(t, tx.Commit(t.Context()))
	r.Enqueue("mail", &rebase.EnqueueOptions{IdempotencyKey: "order-1"})
	require.Equal(t, []int64{1, 2}, r.Listed(rebase.Filter{EventKey: "order-1"}))
	n, err := r.Q.CancelAll(t.Context(), rebase.Filter{EventKey: "order-1"}, "")
	require.NoError(t, err)
	require.Equal(t, 2, n)
}
