package journal_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/internal/test/wire"
)

// handlerWire counts only the statements whose context has it as a key.
type handlerWire struct{ wire.Counter }

func (w *handlerWire) TraceQueryStart(ctx context.Context, c *pgx.Conn, d pgx.TraceQueryStartData) context.Context {
	if ctx.Value(w) != nil {
		w.Counter.TraceQueryStart(ctx, c, d)
	}
	return ctx
}

func (w *handlerWire) TraceBatchStart(ctx context.Context, c *pgx.Conn, d pgx.TraceBatchStartData) context.Context {
	if ctx.Value(w) != nil {
		w.Counter.TraceBatchStart(ctx, c, d)
	}
	return ctx
}

func TestAStepIsOneTripAndALaterRunReadsAllValuesInOne(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	w := new(handlerWire)
	r := rigOn(harness.NewRigOn(t, pgtest.NewWith(t, func(c *pgxpool.Config) { c.ConnConfig.Tracer = w })))
	r.Effects()
	h := func(ctx context.Context, job *rebase.Job) (err error) {
		ctx = context.WithValue(ctx, w, true)
		count := func(more error) {
			err = errors.Join(err, more)
			r.note(fmt.Sprint(w.Trips.Swap(0), "/", w.Transactions.Swap(0)))
		}
		count(second(rebase.Step(ctx, job, "a", returning(1))))
		count(second(rebase.Step(ctx, job, "b", returning(1))))
		count(effect(ctx, job, "c", nil)) // the begin, the insert, and the value with the commit
		count(job.Sleep(ctx, "none", 0))
		count(awaiting(ctx, job))
		return err
	}
	r.run(h, pending, "1/1", "1/1", "3/1", "1/1", "1/1")
	r.send(1)
	r.run(h, succeeded, "1/1", "0/0", "0/0", "0/0", "1/1")
}

func TestThePagesOfAStepDoNotGrowWithItsJob(t *testing.T) {
	pgtest.InCheck(t)
	pgtest.Alone(t)
	for _, statistics := range []string{"old", "fresh"} {
		t.Run(statistics, func(t *testing.T) {
			r := harness.NewRigOn(t, pgtest.NewWith(t, func(c *pgxpool.Config) { c.MaxConns = 1 }))
			r.StopAutovacuum()
			pages := func(sql string, args ...any) int {
				plan := harness.Ask[[]struct{ Plan harness.PlanNode }](r, `explain (analyze, buffers, format json) `+sql, args...)[0].Plan
				return plan.Hit + plan.Read
			}
			// The median, because DDL in other databases can make the session read its catalogs again.
			cost := func(n int) (store int, read float64) {
				id := r.Enqueue(task, nil)
				r.Claimed(id)
				token := r.Job(id).Fence
				var stores, reads []int
				for i := range n {
					if i%10 == 0 {
						r.Exec(`select rebase.signal($1, 'a')`, id)
						stores = append(stores, pages(`select rebase.await($1, $2, 'a', $3, '1 h', false)`, id, token, i))
					} else {
						stores = append(stores, pages(`select rebase.store_step($1, $2, $3, '1')`, id, token, fmt.Sprint("step ", i)))
					}
					if statistics == "fresh" && i == n/2 {
						r.Exec(`analyze rebase.steps, rebase.jobs`)
					}
				}
				for range 3 {
					reads = append(reads, pages(`select * from rebase.read_path($1, 8192)`, id))
				}
				slices.Sort(stores)
				return stores[n/2] + stores[n*19/20], float64(slices.Min(reads)) / float64(n) // a step and a wait
			}
			cost(3)
			r.Exec(`vacuum analyze rebase.steps, rebase.jobs`)
			cost(20) // the session keeps the plans for these tables
			r.Exec(`insert into rebase.steps (job, kind, name, value) select -i, 'step', 'other', '1' from generate_series(1, 5000) i`)
			r.EnqueueMany("other", 2000, nil)
			store100, read100 := cost(100)
			store1000, read1000 := cost(1000)
			t.Logf("pages of a step and a wait: %d with 100 steps, %d with 1,000; for each stored value: %.2f and %.2f", store100, store1000, read100, read1000)
			require.Less(t, store100, 50, "no table is read")
			require.LessOrEqual(t, store1000, store100*5/4)
			require.Less(t, max(read100, read1000), 1.0)
		})
	}
}

// pagesRead ends all other sessions of the rig's pool, which makes them report, and returns the pages that were read in the schema.
func pagesRead(r *harness.Rig) int {
	r.Pool.Reset()
	r.Until(func() bool {
		return harness.Ask[int](r, `select count(*) from pg_stat_activity where datname = current_database()`) == 1
	}, "the other sessions have ended")
	return harness.Ask[int](r, `select sum(heap_blks_hit + heap_blks_read + coalesce(idx_blks_hit + idx_blks_read, 0))::int
		from pg_statio_user_tables where schemaname = 'rebase'`)
}

func TestWaitingJobsAddNothingToAnIdleWorker(t *testing.T) {
	pgtest.InLong(t)
	pgtest.Alone(t)
	r := harness.NewRig(t)
	r.StopAutovacuum()
	waiting := 0
	cost := func(n int) (pagesPerTrip float64, tripsPerHour int) {
		r.EnqueueMany(task, n-waiting, nil)
		r.Once(task, &rebase.WorkerOptions{Concurrency: 8}, awaiting)
		waiting = n
		require.Equal(t, n, harness.Ask[int](r, `select count(*) from rebase.conditions where awaits = 'approved'`))
		r.Exec(`vacuum analyze`)
		var counter wire.Counter
		before := pagesRead(r)
		idle := r.Another(func(c *pgxpool.Config) { c.ConnConfig.Tracer = &counter })
		w := start(idle, awaiting)
		for range 10 {
			r.Until(w.Asleep, "the worker sleeps")
			trips := counter.Trips.Load()
			idle.Q.Wake()
			r.Until(func() bool { return counter.Trips.Load() > trips }, "it has polled")
		}
		r.Until(w.Asleep, "the worker sleeps")
		for _, trips := range w.RoundTrips(time.Hour) {
			tripsPerHour += trips
		}
		require.NoError(t, w.Stop())
		idle.Pool.Close()
		pagesPerTrip = float64(pagesRead(r)-before) / float64(counter.Trips.Load())
		t.Logf("%d waiting jobs: %d trips with %.1f pages each; %d trips are planned for an hour", n, counter.Trips.Load(), pagesPerTrip, tripsPerHour)
		return pagesPerTrip, tripsPerHour
	}
	fewPages, fewTrips := cost(400)
	manyPages, manyTrips := cost(100_000)
	require.Less(t, manyPages, 2*fewPages, "an index can get another level")
	require.InDelta(t, fewTrips, manyTrips, 10)
}

// BenchmarkSteps runs jobs of ten empty steps, 16 at a time.
func BenchmarkSteps(b *testing.B) {
	r := harness.NewRigOn(b, pgtest.NewWith(b, func(c *pgxpool.Config) { c.MaxConns = 16 }))
	var steps atomic.Int64
	for b.Loop() {
		r.EnqueueMany(task, 500, nil)
		r.Once(task, &rebase.WorkerOptions{Concurrency: 16}, func(ctx context.Context, job *rebase.Job) error {
			for _, name := range "0123456789" {
				if _, err := rebase.Step(ctx, job, string(name), returning(steps.Add(1))); err != nil {
					return err
				}
			}
			return nil
		})
	}
	b.ReportMetric(float64(steps.Load())/b.Elapsed().Seconds(), "steps/s")
}

// BenchmarkSignal reports the time until a sleeping worker of another queue starts a plain job, and a job after its signal.
func BenchmarkSignal(b *testing.B) {
	r := rigOn(harness.NewRig(b))
	began := make(chan time.Time)
	w := start(r.Another(nil), func(ctx context.Context, job *rebase.Job) error {
		began <- time.Now()
		return awaiting(ctx, job)
	})
	var plain, signalled []time.Duration
	<-began
	for b.Loop() {
		r.settled(w)
		harness.Pause(50 * time.Millisecond)
		sent := time.Now()
		r.send(1)
		signalled = append(signalled, (<-began).Sub(sent))
		r.Ends(r.id, succeeded)
		r.Until(w.Asleep, "the worker sleeps")
		harness.Pause(50 * time.Millisecond)
		sent = time.Now()
		r.id = r.Enqueue(task, nil)
		plain = append(plain, (<-began).Sub(sent))
	}
	for unit, all := range map[string][]time.Duration{"plain-ms": plain, "signal-ms": signalled} {
		slices.Sort(all)
		b.ReportMetric(all[len(all)/2].Seconds()*1000, unit)
	}
}
