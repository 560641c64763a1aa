package schema_test

// Operations on jobs that have replacements, with the grants of an operator.

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func TestAReplacementCountsForAnOperator(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	const (
		running = `update rebase.jobs set status = 'running', fence = 7`
		dead    = `update rebase.jobs set status = 'failed', dead = true, finished_at = now()`
		// left returns the payloads that will run.
		left = `select concat(string_agg(payload::text, ' ' order by id)) from (
			select id, payload from rebase.jobs where finished_at is null union all select id, payload from rebase.replacements) x`
	)
	r, ctx := harness.NewRig(t), t.Context()
	q := as(r, "operator").Q
	replaced := func(state string) (id int64) {
		r.Exec(`with jobs as (delete from rebase.jobs) delete from rebase.replacements`)
		for _, v := range []string{"1", "2"} {
			id = harness.Ask[int64](r, `select rebase.debounce('t', 'k', '1 hour', $1::text::jsonb, lane => $1, meta => jsonb_build_object('v', $1))`, v)
		}
		r.Exec(state)
		return id
	}
	v1, v2 := rebase.Filter{Meta: map[string]string{"v": "1"}}, rebase.Filter{Meta: map[string]string{"v": "2"}}
	for name, c := range map[string]struct {
		state  string
		filter rebase.Filter
		n      int
		left   string
	}{
		"old meta":          {"", v1, 0, "2"},
		"new meta":          {"", v2, 1, ""},
		"old lane":          {"", rebase.Filter{Task: "t", Lane: "1"}, 0, "2"},
		"running, key":      {running, rebase.Filter{Task: "t", IdempotencyKey: "k"}, 1, ""},
		"running, task":     {running, rebase.Filter{Task: "t"}, 1, ""},
		"running, old meta": {running, v1, 1, "2"},
		"running, status":   {running, rebase.Filter{Status: rebase.StatusRunning}, 1, "2"},
		"ended":             {dead, rebase.Filter{Task: "t"}, 1, ""},
	} {
		t.Run("cancel all: "+name, func(t *testing.T) {
			replaced(c.state)
			n, err := q.CancelAll(ctx, c.filter, "")
			require.NoError(t, err)
			require.Equal(t, c.left, harness.Ask[string](r, left))
			require.Equal(t, c.n, n)
		})
	}
	t.Run("cancel all: running, ids", func(t *testing.T) {
		for task, want := range map[string]string{"": "2", "t": ""} {
			_, err := q.CancelAll(ctx, rebase.Filter{Task: task, IDs: rebase.IDs(replaced(running))}, "")
			require.NoError(t, err)
			require.Equal(t, want, harness.Ask[string](r, left))
		}
	})
	t.Run("delete all", func(t *testing.T) {
		replaced("")
		_, err := q.DeleteAll(ctx, v1)
		require.NoError(t, err)
		require.Equal(t, "2", harness.Ask[string](r, left))
	})
	t.Run("run now", func(t *testing.T) {
		replaced("")
		_, err := q.RunNow(ctx, rebase.Filter{Task: "t"})
		require.NoError(t, err)
		require.Equal(t, 1, r.Once("t", nil, harness.Succeed))
	})
	t.Run("cancel and retry", func(t *testing.T) {
		id := replaced("")
		require.NoError(t, q.Cancel(ctx, id, ""))
		require.NoError(t, q.Retry(ctx, id))
		require.Equal(t, "2", harness.Ask[string](r, left))
	})
	t.Run("a reader", func(t *testing.T) {
		forbids(as(r, "reader"), `select rebase.apply_replacements('{}', '{}', 0, false)`, `select rebase.cancel_replacements('{}', '', null, true)`)
	})
}

func TestDeletingAWaitingJobThatNeverRanFreesItsKey(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	q := as(r, "operator").Q
	enqueue := func() int64 {
		return harness.Ask[int64](r, `select coalesce(rebase.enqueue_for('t', 'k', '72 hours'), 0)`)
	}
	require.NoError(t, q.Delete(t.Context(), enqueue()))
	require.NotZero(t, enqueue())
	_, err := q.DeleteAll(t.Context(), rebase.Filter{Task: "t"})
	require.NoError(t, err)
	id := enqueue()
	require.Equal(t, 1, r.Once("t", nil, harness.Succeed))
	require.NoError(t, q.Delete(t.Context(), id))
	require.Zero(t, enqueue(), "the job has run")
}
