package insert_test

// The cost of keys, in pages and in round trips.

import (
	"fmt"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/store/details"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/internal/test/wire"
	"github.com/rebasejobs/rebase/internal/worker/recorder"
)

func enqueue(r *harness.Rig, items ...rebase.Item) []rebase.Enqueued {
	r.T.Helper()
	done, err := r.Q.EnqueueMany(r.T.Context(), items)
	require.NoError(r.T, err)
	return done
}

func enqueueTx(r *harness.Rig, items ...rebase.Item) error {
	return pgx.BeginFunc(r.T.Context(), r.Pool, func(tx pgx.Tx) error {
		_, err := r.Q.EnqueueManyTx(r.T.Context(), tx, items)
		return err
	})
}

func item(o rebase.EnqueueOptions) rebase.Item { return rebase.Item{Task: "t", Options: &o} }

// The server keeps the plan of a prepared statement from its sixth execution on, until the next analyze.
func TestLookupsStayCheapWhenTheTablesOutgrowTheirStatistics(t *testing.T) {
	pgtest.InCheck(t)
	pgtest.Alone(t)
	r := harness.NewRigOn(t, pgtest.NewWith(t, func(c *pgxpool.Config) { c.MaxConns = 1 }))
	var key string
	var id int64
	unique := func() rebase.Item { return item(rebase.EnqueueOptions{IdempotencyKey: key, UniqueFor: time.Hour}) }
	inTx := func(items ...rebase.Item) { require.NoError(t, enqueueTx(r, items...)) }
	calls := map[string]func(){
		"a duplicate":                func() { inTx(item(*harness.Keyed(key))) },
		"UniqueFor":                  func() { enqueue(r, unique()) },
		"UniqueFor in a transaction": func() { inTx(unique()) },
		"UniqueFor in a batch":       func() { inTx(unique(), unique()) },
		"Replace":                    func() { enqueue(r, item(rebase.EnqueueOptions{IdempotencyKey: key, Replace: true})) },
		"Parent":                     func() { inTx(item(rebase.EnqueueOptions{IdempotencyKey: key, Parent: id})) },
		"CompleteTx":                 func() { r.Exec(recorder.CompleteTxSQL, id, 7, "1 s") },
		"its result":                 func() { r.Exec(details.ResultTxSQL, id, "1") },
		"Batch.CompleteTx":           func() { r.Exec(recorder.CompleteBatchTxSQL, []int64{id}, []int64{7}, "1 s") },
		"its results":                func() { r.Exec(details.ResultsTxSQL, []int64{id}, []string{"1"}) },
		"SaveTx":                     func() { r.Exec(details.SaveSQL, id, 7, "1") },
		"rebase.enqueue_for":         func() { r.Exec(`select rebase.enqueue_for('t', $1, '1 hour')`, key) },
		"rebase.replace":             func() { r.Exec(`select rebase.replace('t', $1)`, key) },
		"rebase.debounce":            func() { r.Exec(`select rebase.debounce('t', $1, '1 hour')`, key) },
	}
	pages := func() int {
		r.Exec(`select pg_stat_force_next_flush()`)
		return harness.Ask[int](r, `select sum(pg_stat_get_blocks_fetched(oid))::int from pg_class where relnamespace = 'rebase'::regnamespace`)
	}
	measure := func(times int) map[string]int {
		key += "k"
		id = enqueue(r, unique())[0].ID
		cost := map[string]int{}
		for name, call := range calls {
			before := pages()
			for range times {
				call()
			}
			cost[name] = (pages() - before) / times
		}
		return cost
	}
	r.StopAutovacuum()
	r.Exec(`select rebase.enqueue_for('t', i::text, '1 hour') from generate_series(1, 10) i`)
	r.Exec(`vacuum analyze rebase.jobs, rebase.keys`)
	measure(8)
	r.Exec(`insert into rebase.jobs (task, idempotency_key, key_hash) select 't', i, sha256(i::text::bytea) from generate_series(1, 5000) i;
		insert into rebase.keys select task, key_hash, now() + '1 hour' from rebase.jobs on conflict do nothing`)
	old := measure(2)
	r.Exec(`analyze rebase.jobs, rebase.keys`)
	var faults []string
	for name, fresh := range measure(2) {
		line := fmt.Sprintf("%s: %d pages, %d with fresh statistics", name, old[name], fresh)
		if t.Log(line); old[name] > 3*fresh || fresh > 30 {
			faults = append(faults, line)
		}
	}
	require.Empty(t, faults)
}

func TestASingleEnqueueWithAKeyNeedsFewRoundTrips(t *testing.T) {
	t.Parallel()
	var sent wire.Counter
	r := harness.NewRigOn(t, pgtest.NewWith(t, func(c *pgxpool.Config) { c.ConnConfig.Tracer = &sent }))
	trips := map[string][2]int64{} // with a free key, and with a taken one
	for key, o := range map[string]rebase.EnqueueOptions{
		"plain": {}, "UniqueFor": {UniqueFor: time.Hour}, "Replace": {Replace: true}, "Debounce": {Debounce: time.Hour},
	} {
		o.IdempotencyKey = key
		sent.Trips.Store(0)
		id := r.Enqueue("t", &o)
		free := sent.Trips.Swap(0)
		require.Equal(t, rebase.Enqueued{ID: id, Duplicate: true}, enqueue(r, item(o))[0], key)
		trips[key] = [2]int64{free, sent.Trips.Load()}
	}
	require.Equal(t, map[string][2]int64{"plain": {1, 2}, "UniqueFor": {1, 1}, "Replace": {1, 1}, "Debounce": {1, 1}}, trips)
}
