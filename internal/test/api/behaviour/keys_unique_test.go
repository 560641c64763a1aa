package behaviour_test

// UniqueFor with concurrent enqueues, and with jobs that it has not made.

import (
	"errors"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// openTx begins a transaction that ends with the test, if not before.
func openTx(t *testing.T, r *harness.Rig) pgx.Tx {
	return harness.NewRigOn(t, r.Pool).Begin(pgx.TxOptions{})
}

// Guarantee 6: 8 enqueuers use the same keys, one transaction in ten rolls back, and jobs end immediately.
func TestConcurrentEnqueuesWithUniqueForMakeOneJobForEachKey(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	r.Handle("index", nil, harness.Succeed)
	const keys = 200
	var enqueuers sync.WaitGroup
	for i := range 8 {
		enqueuers.Go(func() {
			for n := range keys {
				err := pgx.BeginFunc(t.Context(), r.Pool, func(tx pgx.Tx) error {
					items := []rebase.Item{index.Item(n, harness.ForAnHour(strconv.Itoa(n))), index.Item(n, harness.ForAnHour(strconv.Itoa(n/2)))}
					if _, err := r.Q.EnqueueManyTx(t.Context(), tx, items); err != nil || (n+i)%10 != 0 {
						return err
					}
					return harness.ErrBoom
				})
				if err != nil && !errors.Is(err, harness.ErrBoom) {
					t.Error(err)
				}
			}
		})
	}
	enqueuers.Wait()
	require.Equal(t, []int{keys, keys}, harness.Ask[[]int](r, `select array[count(*), count(distinct idempotency_key)] from rebase.jobs`))
}

// While a batch waits for its first key, the job of its second key is made and ends.
func TestABatchThatWaitsForOneKeyMakesNoSecondJobForAnother(t *testing.T) {
	t.Parallel()
	d := harness.NewRig(t)
	tx, done := d.Begin(pgx.TxOptions{}), make(chan error, 1)
	harness.One(t)(d.Q.EnqueueTx(t.Context(), tx, "a", nil, harness.ForAnHour("k")))
	go func() {
		done <- pgx.BeginFunc(t.Context(), d.Pool, func(tx pgx.Tx) error {
			return second(d.Q.EnqueueManyTx(t.Context(), tx, []rebase.Item{{Task: "a", Options: harness.ForAnHour("k")}, {Task: "b", Options: harness.ForAnHour("k")}}))
		})
	}()
	d.LockWaits(1)
	d.Ended(d.Offer("b", harness.ForAnHour("k")).ID, rebase.StatusSucceeded)
	require.NoError(t, tx.Rollback(t.Context()))
	require.NoError(t, harness.Await(t, done))
	require.Equal(t, []string{"a", "b"}, harness.List[string](d, `select task from rebase.jobs order by task`))
}

// Otherwise the transactions of duplicates would wait for each other.
func TestADuplicateWithUniqueForDoesNotLockItsKey(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	r.Enqueue("index", harness.ForAnHour("k"))
	tx := openTx(t, r)
	made, err := index.EnqueueTx(t.Context(), r.Q, tx, 2, harness.ForAnHour("k"))
	require.NoError(t, err)
	require.True(t, made.Duplicate)
	require.NoError(t, second(tx.Exec(t.Context(), `select rebase.enqueue_for('index', 'k', '1 hour')`)))
	require.Equal(t, "index", harness.Ask[string](r, `select task from rebase.keys for update nowait`))
}

func TestADuplicateOfAnUnfinishedJobStartsTheTimeOfUniqueFor(t *testing.T) {
	t.Parallel()
	for name, first := range map[string]*rebase.EnqueueOptions{"the job had no time": harness.Keyed("k"), "its time has ended": harness.ForAnHour("k")} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := harness.NewRig(t)
			r.EnqueueIndex(1, first)
			r.Exec(`update rebase.keys set until = now() - interval '1 second'`)
			require.True(t, r.EnqueueIndex(2, harness.ForAnHour("k")).Duplicate)
			require.Equal(t, []int{1}, r.RanOnce())
			require.True(t, r.EnqueueIndex(3, harness.ForAnHour("k")).Duplicate)
		})
	}
}

func TestEachEnqueueWithUniqueForRecordsItsJobAndLeavesNoPendingTrigger(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	unique := func(key, sequence string) rebase.Item {
		return rebase.Item{Task: "a", Options: &rebase.EnqueueOptions{IdempotencyKey: key, UniqueFor: time.Hour, Sequence: sequence}}
	}
	tx := r.Begin(pgx.TxOptions{})
	for _, items := range [][]rebase.Item{{unique("1", "")}, {unique("2", "s")}, {unique("3", ""), unique("4", ""), unique("4", "")}} {
		_, err := r.Q.EnqueueManyTx(t.Context(), tx, items)
		require.NoError(t, err)
	}
	_, err := tx.Exec(t.Context(), `select rebase.enqueue_for('a', '5', '1 h'),
		rebase.enqueue_many('[{"task": "a", "idempotency_key": "6", "unique_for": "1 h", "sequence": "s"}]')`)
	require.NoError(t, err)
	var recorded int
	const recordedSQL = `select count(*) from rebase.keys k join rebase.jobs j on j.id = k.job and j.key_hash = k.key_hash`
	require.NoError(t, tx.QueryRow(t.Context(), recordedSQL).Scan(&recorded))
	require.Equal(t, 6, recorded)
	_, err = tx.Exec(t.Context(), `truncate rebase.jobs, rebase.keys`)
	require.NoError(t, err)
}
