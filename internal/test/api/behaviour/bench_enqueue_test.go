package behaviour_test

// These benchmarks measure the cost of the ways to enqueue other than BenchmarkEnqueueOne and
// BenchmarkEnqueue1000. Each counts its jobs at the end: a refused or swallowed one would be a
// quick one.

import (
	"context"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/child"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// A key of its own for each job, so that each is searched for and none found.
func BenchmarkEnqueueKey(b *testing.B) {
	pool := pgtest.New(b)
	q := rebase.New(pool, &rebase.Options{Logger: harness.Quiet()})
	b.ReportAllocs()
	n := 0
	for b.Loop() {
		n++
		_, err := q.Enqueue(b.Context(), "bench", 1, &rebase.EnqueueOptions{IdempotencyKey: strconv.Itoa(n)})
		require.NoError(b, err)
	}
	require.Equal(b, n, harness.NewRigOn(b, pool).Count("idempotency_key is not null"))
}

// The caller's transaction has nothing else in it: begin, enqueue, commit.
func BenchmarkEnqueueTx(b *testing.B) {
	pool := pgtest.New(b)
	q := rebase.New(pool, &rebase.Options{Logger: harness.Quiet()})
	b.ReportAllocs()
	n := 0
	for b.Loop() {
		n++
		require.NoError(b, pgx.BeginFunc(b.Context(), pool, func(tx pgx.Tx) error {
			_, err := q.EnqueueTx(b.Context(), tx, "bench", 1, nil)
			return err
		}))
	}
	require.Equal(b, n, harness.NewRigOn(b, pool).Count("true"))
}

func BenchmarkEnqueue1000Keys(b *testing.B) {
	pool := pgtest.New(b)
	q := rebase.New(pool, &rebase.Options{Logger: harness.Quiet()})
	items := make([]rebase.Item, 1000)
	b.ReportAllocs()
	n := 0
	for b.Loop() {
		for i := range items {
			n++
			items[i] = rebase.Item{Task: "bench", Payload: 1, Options: &rebase.EnqueueOptions{IdempotencyKey: strconv.Itoa(n)}}
		}
		_, err := q.EnqueueMany(b.Context(), items)
		require.NoError(b, err)
	}
	b.ReportMetric(float64(n)/b.Elapsed().Seconds(), "jobs/s")
	require.Equal(b, n, harness.NewRigOn(b, pool).Count("idempotency_key is not null"))
}

func benchmarkPublish(b *testing.B, subscriptions int) {
	pool := pgtest.New(b)
	q := rebase.New(pool, &rebase.Options{Logger: harness.Quiet()})
	_, err := pool.Exec(b.Context(), `insert into rebase.subscriptions (topic, task) select 'order.paid', 'task' || i from generate_series(1, $1::int) i`, subscriptions)
	require.NoError(b, err)
	var n atomic.Int64
	b.SetParallelism(8)
	b.ResetTimer()
	b.RunParallel(func(p *testing.PB) {
		for p.Next() {
			require.NoError(b, pgx.BeginFunc(b.Context(), pool, func(tx pgx.Tx) error {
				_, err := orderPaid.PublishTx(b.Context(), q, tx, order{7}, nil)
				return err
			}))
			n.Add(1)
		}
	})
	b.StopTimer()
	b.ReportMetric(float64(n.Load())/b.Elapsed().Seconds(), "events/s")
	require.EqualValues(b, n.Load()*int64(subscriptions), harness.NewRigOn(b, pool).Count("true"))
}

func BenchmarkPublishTo10(b *testing.B)   { benchmarkPublish(b, 10) }
func BenchmarkPublishTo1000(b *testing.B) { benchmarkPublish(b, 1000) }

// Sixteen clients enqueue with the same key, and commit 5 ms later, while a worker runs the jobs of the key.
func benchmarkSameKey(b *testing.B, opts rebase.EnqueueOptions) {
	r := harness.NewRigOn(b, pgtest.NewWith(b, func(c *pgxpool.Config) { c.MaxConns = 20 }))
	var runs atomic.Int64
	r.Handle("index", nil, func(context.Context, *rebase.Job) error { runs.Add(1); return nil })
	opts.IdempotencyKey = "k"
	b.SetParallelism(8)
	b.ResetTimer()
	b.RunParallel(func(p *testing.PB) {
		for p.Next() {
			require.NoError(b, pgx.BeginFunc(b.Context(), r.Pool, func(tx pgx.Tx) error {
				_, err := r.Q.EnqueueTx(b.Context(), tx, "index", 1, &opts)
				_ = child.Pause(b.Context(), 5*time.Millisecond)
				return err
			}))
		}
	})
	b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "enqueues/s")
	b.ReportMetric(float64(runs.Load())/b.Elapsed().Seconds(), "runs/s")
}

func BenchmarkSameKey(b *testing.B)        { benchmarkSameKey(b, rebase.EnqueueOptions{}) }
func BenchmarkSameKeyReplace(b *testing.B) { benchmarkSameKey(b, rebase.EnqueueOptions{Replace: true}) }
