package schema_test

// Cancelling and retrying are each written more than once: for one job, and for many. Each table of cases runs through all copies, and
// requires that they leave the same rows.

import (
	"fmt"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// rowsSQL returns the rows of the job $1, without the values that differ between two equal jobs. A recent time becomes "now".
const rowsSQL = `
select regexp_replace(jsonb_pretty(jsonb_build_object(
  'job', to_jsonb(j) - '{id,idempotency_key,key_hash,created_at}'::text[] || jsonb_build_object('fence', sign(j.fence)),
  'details', (select to_jsonb(d) - '{id,parent}'::text[] from rebase.details d where d.id = j.id),
  'conditions', (select to_jsonb(c) - '{id,sequence}'::text[] || jsonb_build_object('place', c.place / c.id) from rebase.conditions c where c.id = j.id)
)), '"(' || to_char(now(), 'YYYY-MM-DD"T"HH24') || '|' || to_char(now() - interval '1 hour', 'YYYY-MM-DD"T"HH24') || ')[^"]*"', '"now"', 'g')
from rebase.jobs j
where j.id = $1`

const fullHistory = `(select jsonb_agg(jsonb_build_object('run', n)) from generate_series(1, 20) n)`

func TestAllWaysToCancelLeaveTheSameRow(t *testing.T) {
	t.Parallel()
	const running = `status = 'running', fence = 7, attempts = 2, runs = 3, locked_by = 'w', started_at = '2020-01-01', locked_until = '2100-01-01'`
	r, ctx := harness.NewRig(t), t.Context()
	for name, c := range map[string]struct {
		set            string
		keyed, running bool
		entries        int // of the history afterwards
	}{
		"new":                    {set: `history = null`, entries: 1},
		"with a key":             {set: `history = null`, keyed: true, entries: 1},
		"after a failure":        {set: `attempts = 1, runs = 1, fence = -7, locked_by = 'w', started_at = '2020-01-01', last_error = 'boom', history = '[{"run": 1}]'`, entries: 2},
		"after a crash":          {set: `crashes = 1, setbacks = 2`, entries: 1},
		"running":                {set: running, running: true, entries: 1},
		"running, with a key":    {set: running, running: true, keyed: true, entries: 1},
		"empty history":          {set: `history = '[]'`, entries: 1},
		"full history":           {set: `history = ` + fullHistory, entries: 20},
		"history is an object":   {set: `history = '{"a": 1}'`, entries: 1},
		"history is a number":    {set: `history = '1'`, entries: 1},
		"history is JSON's null": {set: `history = 'null'`, entries: 1},
		"an object, with a key":  {set: `history = '{"a": 1}'`, keyed: true, entries: 1},
		"an object, running":     {set: running + `, history = '{"a": 1}'`, running: true, entries: 1},
	} {
		t.Run(name, func(t *testing.T) {
			awaited := r.Enqueue("awaited", nil)
			reason := fmt.Sprintf("it waited for job %d, which was cancelled", awaited)
			cancelled := func(way string, cancel func(id int64) error) string {
				opts := &rebase.EnqueueOptions{After: []int64{awaited}}
				if c.keyed {
					opts.IdempotencyKey = name + way
				}
				id := r.Enqueue("t", opts)
				r.Exec(`update rebase.jobs set `+c.set+`, updated_at = '2020-01-01' where id = $1`, id)
				require.NoError(t, cancel(id), way)
				require.Equal(t, 1, r.Count(`id = $1 and status = 'cancelled' and last_error = $2 and jsonb_array_length(history) = $3
					and history -> -1 ->> 'outcome' = 'cancelled' and history -> -1 ->> 'error' = $2`, id, reason, c.entries), way)
				return harness.Ask[string](r, rowsSQL, id)
			}
			want := cancelled("CancelAll", func(id int64) error {
				_, err := r.Q.CancelAll(ctx, rebase.Filter{IDs: rebase.IDs(id)}, reason)
				return err
			})
			require.Equal(t, want, cancelled("Cancel", func(id int64) error { return r.Q.Cancel(ctx, id, reason) }))
			require.Equal(t, want, cancelled("CancelTx", func(id int64) error {
				return pgx.BeginFunc(ctx, r.Pool, func(tx pgx.Tx) error { return r.Q.CancelTx(ctx, tx, id, reason) })
			}))
			if c.running { // a pass cancels only pending jobs
				return
			}
			require.Equal(t, want, cancelled("a pass", func(int64) error {
				err := r.Q.Cancel(ctx, awaited, "")
				r.Exec(`select rebase.pass(1000, '{}', 2, true)`)
				return err
			}))
		})
	}
}

func TestRetryAndRedriveLeaveTheSameRows(t *testing.T) {
	t.Parallel()
	const (
		details = `with marked as (update rebase.jobs set detailed = true where id = $1)
			insert into rebase.details (id, result, saved, progress) values ($1, '1', '2', '{"done": 3}')`
		child = `with child as (insert into rebase.jobs (task, detailed) values ('child', true) returning id)
			insert into rebase.details (id, parent) select id, $1 from child`
		takeKey = `select rebase.enqueue(task, idempotency_key => idempotency_key) from rebase.jobs where id = $1`
	)
	r, ctx := harness.NewRig(t), t.Context()
	for name, c := range map[string]struct {
		keyed, inSequence bool
		afterEnd          []string
		want              string // a condition on the job afterwards
		stays             bool   // the job cannot be retried
	}{
		"plain":                {want: `attempts = 0 and runs = 2 and run_at <= now() and jsonb_array_length(history) = 1`},
		"after crashes":        {afterEnd: []string{`update rebase.jobs set crashes = 2, setbacks = 3, fence = -7 where id = $1`}, want: `crashes = 0 and setbacks = 0 and fence = 0`},
		"history is an object": {afterEnd: []string{`update rebase.jobs set history = '{"a": 1}' where id = $1`}, want: `history = '{"a": 1}'`},
		"free key":             {keyed: true, want: `key_hash is not null`},
		"taken key":            {keyed: true, afterEnd: []string{takeKey}, stays: true, want: `attempts = 2`},
		"with details":         {afterEnd: []string{details}, want: `id in (select d.id from rebase.details d where d.result is null and d.saved = '2')`},
		"unfinished child":     {afterEnd: []string{details, child}, want: `run_at = '9999-12-31 00:00Z'`},
		"in a sequence":        {inSequence: true, want: `run_at = '9999-12-31 00:00Z'`},
	} {
		for _, status := range []rebase.Status{rebase.StatusFailed, rebase.StatusCancelled} {
			t.Run(fmt.Sprint(name, ", ", status), func(t *testing.T) {
				pgtest.InCheckExcept(t, "plain, failed", "taken key, cancelled", "in a sequence, failed")
				retried := func(way string, retry func(id int64) (done bool)) string {
					opts := &rebase.EnqueueOptions{}
					if c.keyed {
						opts.IdempotencyKey = t.Name() + way
					}
					if c.inSequence {
						opts.Sequence = string(status) + way
					}
					id := r.Enqueue("t", opts)
					r.Exec(`select rebase.pass(1000, '{}', 2, true)`)
					r.Ended(id, status)
					r.Exec(`update rebase.jobs set run_at = '2020-01-01', updated_at = '2020-01-01' where id = $1`, id)
					for _, sql := range c.afterEnd {
						r.Exec(sql, id)
					}
					r.Exec(`select rebase.pass(1000, '{}', 2, true)`)
					require.Equal(t, !c.stays, retry(id), way)
					require.Equal(t, 1, r.Count(`id = $1 and (status = 'pending') <> $2 and `+c.want, id, c.stays), way)
					return harness.Ask[string](r, rowsSQL, id)
				}
				want := retried("Retry", func(id int64) bool { return r.Q.Retry(ctx, id) == nil })
				require.Equal(t, want, retried("Redrive", func(id int64) bool {
					n, err := r.Q.Redrive(ctx, rebase.Filter{IDs: rebase.IDs(id), Status: status}, 0)
					require.NoError(t, err)
					return n == 1
				}))
			})
		}
	}
}
