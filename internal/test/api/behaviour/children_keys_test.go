package behaviour_test

import (
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
)

func pageWithKey(key string) rebase.Item {
	return rebase.Item{Task: "page", Options: &rebase.EnqueueOptions{IdempotencyKey: key}}
}

// The report would otherwise succeed without one of its pages.
func TestAnEnqueueWhoseChildHasATakenKeyStoresNothing(t *testing.T) {
	t.Parallel()
	pages := []rebase.Item{pageWithKey("1"), pageWithKey("2"), {Task: "page"}}
	unique := harness.ForAnHour("report")
	unique.Children = pages
	for name, opts := range map[string]*rebase.EnqueueOptions{
		"child":                 harness.Above(pages...),
		"grandchild":            harness.Above(rebase.Item{Task: "chapter", Options: harness.Above(pages...)}),
		"parent with a key":     {IdempotencyKey: "report", Children: pages},
		"parent with UniqueFor": unique,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r, ctx := harness.NewRig(t), t.Context()
			holder := r.Enqueue("page", pageWithKey("2").Options)
			items := []rebase.Item{{Task: "beside"}, {Task: "report", Options: opts}}
			requireTaken := func(_ []rebase.Enqueued, err error) {
				var taken *rebase.KeyTakenError
				require.ErrorAs(t, err, &taken)
				require.Equal(t, holder, taken.ID)
				require.ErrorContains(t, err, `child of item 1 with the task "page"`)
			}
			requireTaken(r.Q.EnqueueMany(ctx, items))

			tx := r.Begin(pgx.TxOptions{})
			harness.One(t)(r.Q.EnqueueTx(ctx, tx, "before", nil, nil))
			requireTaken(r.Q.EnqueueManyTx(ctx, tx, items))
			harness.One(t)(r.Q.EnqueueTx(ctx, tx, "after", nil, nil))
			require.NoError(t, tx.Commit(ctx))
			require.Equal(t, []string{"page", "before", "after"}, harness.List[string](r, `select task from rebase.jobs order by id`))
			require.Zero(t, harness.Ask[int](r, `select (select count(*) from rebase.details) + (select count(*) from rebase.keys)`))

			require.NoError(t, r.Q.Cancel(ctx, holder, ""))
			for _, duplicate := range []bool{false, true} { // a parent's own key still makes the repetition harmless
				done, err := r.Q.Enqueue(ctx, "report", nil, opts)
				if duplicate && opts.IdempotencyKey == "" {
					require.ErrorAs(t, err, new(*rebase.KeyTakenError))
					continue
				}
				require.NoError(t, err)
				require.Equal(t, duplicate, done.Duplicate)
			}
			require.Equal(t, len(pages), r.Count(`task = 'page' and status = 'pending'`))
		})
	}
}

func TestTwoChildrenOfOneCallCannotHaveTheSameKey(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	_, err := r.Q.Enqueue(t.Context(), "report", nil, harness.Above(pageWithKey("1"), pageWithKey("1")))
	var invalid *rebase.PayloadError
	require.ErrorAs(t, err, &invalid)
	require.Equal(t, "children", invalid.Field)
	require.Zero(t, r.Count(`true`))
}

// A handler that is retried adds its children again.
func TestAJobWithParentAndATakenKeyIsADuplicate(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	opts := &rebase.EnqueueOptions{Parent: r.Enqueue("report", nil), IdempotencyKey: "1", Children: []rebase.Item{pageWithKey("1")}}
	first := r.Enqueue("chapter", opts)
	again, err := r.Q.Enqueue(t.Context(), "chapter", nil, opts)
	require.NoError(t, err)
	require.Equal(t, rebase.Enqueued{ID: first, Duplicate: true}, again)
}
