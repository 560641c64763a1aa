package insert_test

// At most one unfinished job for each task and key, and a duplicate is an answer, never an
// error. The tests check by SQL that an enqueue waits for its rival before the rival ends.

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// Pending and running jobs keep their key, finished ones give it back; the key of one
// task never swallows a job of another.
func TestAKeyIsTakenUntilItsJobHasEnded(t *testing.T) {
	t.Parallel()
	d := harness.NewRig(t)
	first := d.Offer("t", harness.Keyed("k"))
	require.False(t, first.Duplicate)
	duplicate := rebase.Enqueued{ID: first.ID, Duplicate: true}
	require.Equal(t, duplicate, d.Offer("t", harness.Keyed("k")), "pending")
	d.Claimed(first.ID)
	require.Equal(t, duplicate, d.Offer("t", harness.Keyed("k")), "running")
	require.False(t, d.Offer("u", harness.Keyed("k")).Duplicate, "another task")
	require.False(t, d.Offer("t", harness.Keyed("K")).Duplicate, "another key")
	require.False(t, d.Offer("t", nil).Duplicate, "no key")
	last := first.ID
	for _, end := range []rebase.Status{rebase.StatusSucceeded, rebase.StatusFailed, rebase.StatusCancelled} {
		d.Ended(last, end)
		next := d.Offer("t", harness.Keyed("k"))
		require.False(t, next.Duplicate, end)
		require.NotEqual(t, last, next.ID)
		last = next.ID
	}
}

// A double click, a retried request and two instances become one job. Also where the
// role's transactions are REPEATABLE READ or SERIALIZABLE by default.
func TestOneOfManyConcurrentEnqueuesMakesTheJob(t *testing.T) {
	t.Parallel()
	for _, isolation := range []string{"read committed", "repeatable read", "serializable"} {
		t.Run(isolation, func(t *testing.T) {
			t.Parallel()
			pool := pgtest.NewWith(t, func(cfg *pgxpool.Config) {
				cfg.ConnConfig.RuntimeParams["default_transaction_isolation"] = isolation
			})
			d := harness.NewRigOn(t, pool)
			require.Equal(t, isolation, harness.Ask[string](d, `show transaction_isolation`))
			const rounds, rivals = 10, 8
			ids := make([][rivals]int64, rounds)
			var made atomic.Int32
			var wg sync.WaitGroup
			for rival := range rivals {
				wg.Go(func() {
					for round := range rounds {
						key := harness.Keyed(fmt.Sprint("k", round))
						items := []rebase.Item{{Task: "t", Options: key}, {Task: "u", Options: key}}[:1+rival%2]
						done, err := d.Q.EnqueueMany(t.Context(), items)
						if err != nil {
							t.Errorf("round %d: %v", round, err)
							return
						}
						if !done[0].Duplicate {
							made.Add(1)
						}
						ids[round][rival] = done[0].ID
					}
				})
			}
			wg.Wait()
			require.EqualValues(t, rounds, made.Load())
			require.Equal(t, 2*rounds, d.Jobs())
			for _, round := range ids {
				for _, id := range round {
					require.Equal(t, round[0], id, "all get the id of the same job")
					require.NotZero(t, id)
				}
			}
		})
	}
}

// An enqueue that waits for a rival with the same key gets the job when the rival rolls back,
// and the rival's id when it commits.
func TestTheWaitingOneGetsTheJobIfTheRivalRollsBack(t *testing.T) {
	t.Parallel()
	for _, commit := range []bool{false, true} {
		for n := 1; n <= 2; n++ { // one item, and many
			d := harness.NewRig(t)
			items := []rebase.Item{{Task: "t", Options: harness.Keyed("k")}, {Task: "other"}}[:n]
			rival := d.Begin(pgx.TxOptions{})
			theirs, err := d.Q.EnqueueTx(t.Context(), rival, "t", "rival", harness.Keyed("k"))
			require.NoError(t, err)
			result := make(chan rebase.Enqueued, 1)
			var failed error
			go func() {
				defer close(result)
				done, err := d.Q.EnqueueMany(t.Context(), items)
				if failed = err; err == nil {
					result <- done[0]
				}
			}()
			d.LockWaits(1)
			if commit {
				require.NoError(t, rival.Commit(t.Context()))
			} else {
				require.NoError(t, rival.Rollback(t.Context()))
			}
			mine, ok := <-result
			require.True(t, ok, "%v", failed)
			if commit {
				require.Equal(t, rebase.Enqueued{ID: theirs.ID, Duplicate: true}, mine)
				continue
			}
			require.False(t, mine.Duplicate)
			require.True(t, harness.Ask[bool](d, `select payload = 'null' from rebase.jobs where id = $1`, mine.ID))
		}
	}
}

// afterInsert does something once, when the first insert of jobs has been answered.
type afterInsert struct {
	do   func(context.Context)
	once sync.Once
}

type insertKey struct{}

func (a *afterInsert) TraceQueryStart(ctx context.Context, _ *pgx.Conn, data pgx.TraceQueryStartData) context.Context {
	return context.WithValue(ctx, insertKey{}, strings.Contains(data.SQL, "insert into rebase.jobs"))
}

func (a *afterInsert) TraceQueryEnd(ctx context.Context, _ *pgx.Conn, _ pgx.TraceQueryEndData) {
	if ctx.Value(insertKey{}) == true {
		a.once.Do(func() { a.do(ctx) })
	}
}

// The job that has the key ends between the insert and the query for its id.
func TestAJobThatEndsBeforeTheLookIsAnAnswerWithoutID(t *testing.T) {
	t.Parallel()
	for n := 1; n <= 2; n++ {
		d := harness.NewRig(t)
		held := d.Offer("t", harness.Keyed("k"))
		hook := &afterInsert{do: func(ctx context.Context) {
			_, err := d.Pool.Exec(ctx, `update rebase.jobs set status = 'succeeded', finished_at = now() where id = $1`, held.ID)
			require.NoError(t, err)
		}}
		cfg := d.Pool.Config()
		cfg.ConnConfig.Tracer = hook
		pool, err := pgxpool.NewWithConfig(t.Context(), cfg)
		require.NoError(t, err)
		t.Cleanup(pool.Close)
		items := []rebase.Item{{Task: "t", Options: harness.Keyed("k")}, {Task: "other"}}[:n]
		done, err := harness.NewRigOn(t, pool).Q.EnqueueMany(t.Context(), items)
		require.NoError(t, err)
		require.Equal(t, rebase.Enqueued{Duplicate: true}, done[0])
		require.Equal(t, rebase.StatusSucceeded, d.Status(held.ID), "the hook ran")
	}
}

// The same key in one batch is one job and as many results.
func TestTheSameKeyInOneBatchIsOneJob(t *testing.T) {
	t.Parallel()
	d := harness.NewRig(t)
	old := d.Offer("t", harness.Keyed("old"))
	done, err := d.Q.EnqueueMany(t.Context(), []rebase.Item{
		{Task: "t", Payload: 0, Options: harness.Keyed("k")}, {Task: "u", Payload: 1, Options: harness.Keyed("k")}, {Task: "t", Payload: 2, Options: harness.Keyed("k")},
		{Task: "t", Payload: 3, Options: harness.Keyed("old")}, {Task: "t", Payload: 4}, {Task: "t", Payload: 5, Options: harness.Keyed("k")},
	})
	require.NoError(t, err)
	require.Equal(t, []bool{false, false, true, true, false, true}, []bool{done[0].Duplicate, done[1].Duplicate, done[2].Duplicate,
		done[3].Duplicate, done[4].Duplicate, done[5].Duplicate})
	require.Equal(t, done[0].ID, done[2].ID)
	require.Equal(t, done[0].ID, done[5].ID)
	require.Equal(t, old.ID, done[3].ID)
	require.Equal(t, 4, d.Jobs())
	require.Equal(t, 0, harness.Ask[int](d, `select payload::int from rebase.jobs where id = $1`, done[0].ID), "the first of them")
}

// A duplicate in a READ COMMITTED transaction doesn't abort it.
func TestADuplicateLeavesTheCallersTransactionAlive(t *testing.T) {
	t.Parallel()
	d := harness.NewRig(t)
	held := d.Offer("t", harness.Keyed("k"))
	d.Exec(`create table orders (id int)`)
	tx := d.Begin(pgx.TxOptions{IsoLevel: pgx.ReadCommitted})
	one, err := d.Q.EnqueueTx(t.Context(), tx, "t", nil, harness.Keyed("k"))
	require.NoError(t, err)
	require.Equal(t, rebase.Enqueued{ID: held.ID, Duplicate: true}, one)
	many, err := d.Q.EnqueueManyTx(t.Context(), tx, []rebase.Item{{Task: "t", Options: harness.Keyed("k")}, {Task: "t", Options: harness.Keyed("new")}})
	require.NoError(t, err)
	require.Equal(t, one, many[0])
	_, err = tx.Exec(t.Context(), `insert into orders values (1)`)
	require.NoError(t, err)
	require.NoError(t, tx.Commit(t.Context()))
	require.Equal(t, 1, harness.Ask[int](d, `select count(*) from orders`))
	require.Equal(t, 2, d.Jobs())
}

// Keys of any length and of any bytes work, or are refused before any SQL.
func TestKeysOfAnyLengthWorkOrAreRefusedBeforeAnySQL(t *testing.T) {
	t.Parallel()
	d := harness.NewRig(t)
	for _, size := range []int{3 << 10, 1 << 20} {
		random := make([]byte, size)
		_, _ = rand.Read(random) // never fails
		text := hex.EncodeToString(random[:size/2])
		tx := d.Begin(pgx.TxOptions{})
		made, err := d.Q.EnqueueTx(t.Context(), tx, "t", nil, harness.Keyed(text))
		require.NoError(t, err)
		again, err := d.Q.EnqueueManyTx(t.Context(), tx, []rebase.Item{{Task: "t", Options: harness.Keyed(text)}, {Task: "t", Options: harness.Keyed(text[1:])}})
		require.NoError(t, err)
		require.Equal(t, rebase.Enqueued{ID: made.ID, Duplicate: true}, again[0])
		require.False(t, again[1].Duplicate, "one character less is another key")
		var same *int64
		require.NoError(t, tx.QueryRow(t.Context(), `select rebase.enqueue('t', idempotency_key => $1)`, text).Scan(&same))
		require.Nil(t, same, "SQL and the library hash alike")
		for _, bad := range []string{string(random), text + "\x00", strings.Repeat("x", 1<<20+1)} {
			_, err = d.Q.EnqueueTx(t.Context(), tx, "t", nil, harness.Keyed(bad))
			refused, ok := errors.AsType[*rebase.PayloadError](err)
			require.True(t, ok, "%v", err)
			require.Equal(t, "idempotency_key", refused.Field)
		}
		require.NoError(t, tx.Commit(t.Context()))
		require.True(t, harness.Ask[bool](d, `select idempotency_key = $2 and octet_length(key_hash) = 16 from rebase.jobs where id = $1`, made.ID, text))
	}
}

// Overlapping keys in opposite orders from many transactions, from Go and from SQL.
func TestOverlappingKeysInAnyOrderDoNotDeadlock(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	d := harness.NewRig(t)
	const writers, batches, keys = 8, 4, 600
	write := func(writer, batch int) error {
		return pgx.BeginFunc(t.Context(), d.Pool, func(tx pgx.Tx) error {
			if writer%4 == 0 {
				_, err := tx.Exec(t.Context(), `select rebase.enqueue_many(jsonb_agg(jsonb_build_object(
					'task', 't' || i % 3, 'idempotency_key', $1 || '/' || i) order by random())) from generate_series(0, $2::int - 1) i`, fmt.Sprint(batch), keys)
				return err
			}
			var items []rebase.Item
			for i := range keys {
				items = append(items, rebase.Item{Task: fmt.Sprint("t", i%3), Options: harness.Keyed(fmt.Sprint(batch, "/", i))})
			}
			if writer%2 == 0 {
				slices.Reverse(items)
			}
			_, err := d.Q.EnqueueManyTx(t.Context(), tx, items)
			return err
		})
	}
	for batch := range batches {
		start := make(chan struct{}) // all at the same time
		var wg sync.WaitGroup
		for writer := range writers {
			wg.Go(func() {
				<-start
				if err := write(writer, batch); err != nil {
					t.Errorf("writer %d: %v", writer, err)
				}
			})
		}
		close(start)
		wg.Wait()
	}
	require.Equal(t, batches*keys, d.Jobs())
}

// A transaction that holds a duplicate open never blocks the running job's own end.
func TestADuplicateHeldOpenDoesNotBlockTheRunningJob(t *testing.T) {
	t.Parallel()
	d := harness.NewRig(t)
	d.Offer("t", harness.Keyed("k"))
	var tx pgx.Tx
	n := d.Drain(map[string]rebase.Handler{"t": func(_ context.Context, job *rebase.Job) error {
		tx = d.Begin(pgx.TxOptions{})
		done, err := d.Q.EnqueueTx(t.Context(), tx, "t", nil, harness.Keyed("k"))
		require.NoError(t, err)
		require.Equal(t, rebase.Enqueued{ID: job.ID, Duplicate: true}, done)
		return nil
	}})
	require.Equal(t, 1, n)
	require.Equal(t, 1, harness.Ask[int](d, `select count(*) from rebase.jobs where status = 'succeeded'`))
	require.NoError(t, tx.Commit(t.Context()))
}

// Above READ COMMITTED a duplicate newer than the snapshot is the 40001 that callers retry
// there; one that is in the snapshot is reported as a duplicate, as usual.
func TestAboveReadCommittedANewerDuplicateIsASerialisationFailure(t *testing.T) {
	t.Parallel()
	for _, level := range []pgx.TxIsoLevel{pgx.RepeatableRead, pgx.Serializable} {
		for n := 1; n <= 2; n++ {
			d := harness.NewRig(t)
			known := d.Offer("t", harness.Keyed("known"))
			tx := d.Begin(pgx.TxOptions{IsoLevel: level})
			_, err := tx.Exec(t.Context(), `select count(*) from rebase.jobs`) // takes the snapshot
			require.NoError(t, err)
			newer := d.Offer("t", harness.Keyed("newer"))
			items := func(key string) []rebase.Item {
				return []rebase.Item{{Task: "t", Options: harness.Keyed(key)}, {Task: "u"}}[:n]
			}
			done, err := d.Q.EnqueueManyTx(t.Context(), tx, items("known"))
			require.NoError(t, err)
			require.Equal(t, rebase.Enqueued{ID: known.ID, Duplicate: true}, done[0])
			_, err = d.Q.EnqueueManyTx(t.Context(), tx, items("newer"))
			harness.RequireState(t, err, "40001")
			require.NoError(t, tx.Rollback(t.Context()))
			again := d.Begin(pgx.TxOptions{IsoLevel: level})
			done, err = d.Q.EnqueueManyTx(t.Context(), again, items("newer"))
			require.NoError(t, err, "the retry")
			require.Equal(t, rebase.Enqueued{ID: newer.ID, Duplicate: true}, done[0])
			require.NoError(t, again.Commit(t.Context()))
		}
	}
}

// Some poolers send a statement outside a transaction to a replica if it only reads. The replica may
// not have the job yet.
func TestADuplicatesIDIsReadFromThePrimary(t *testing.T) {
	t.Parallel()
	d := harness.NewRig(t)
	split := d.Another(func(c *pgxpool.Config) { c.ConnConfig.Tracer = laggingReplica{} })
	_, err := split.Pool.Exec(t.Context(), "select 1")
	require.Error(t, err, "this read goes to the replica")
	first := split.Offer("t", harness.Keyed("k"))
	require.Equal(t, rebase.Enqueued{ID: first.ID, Duplicate: true}, split.Offer("t", harness.Keyed("k")))
	both, err := split.Q.EnqueueMany(t.Context(), []rebase.Item{{Task: "t", Options: harness.Keyed("k")}, {Task: "t", Options: harness.Keyed("other")}})
	require.NoError(t, err)
	require.Equal(t, rebase.Enqueued{ID: first.ID, Duplicate: true}, both[0])
	require.False(t, both[1].Duplicate)
}

// A laggingReplica fails each read outside a transaction.
type laggingReplica struct{}

func (laggingReplica) TraceQueryStart(ctx context.Context, conn *pgx.Conn, q pgx.TraceQueryStartData) context.Context {
	if strings.HasPrefix(strings.TrimSpace(q.SQL), "select") && conn.PgConn().TxStatus() == 'I' {
		lost, cancel := context.WithCancel(ctx)
		cancel()
		return lost
	}
	return ctx
}

func (laggingReplica) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData) {}
