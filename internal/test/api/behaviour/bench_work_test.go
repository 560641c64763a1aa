package behaviour_test

// These benchmarks measure the cost of work other than a plain success, in addition to
// BenchmarkClaimAndComplete500: attempts that fail, lanes, and a poll that finds nothing.

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// Claims of 500 jobs whose handlers fail: each is put off with an entry in its history.
func BenchmarkClaimAndFail500(b *testing.B) {
	pool := pgtest.New(b)
	s := harness.NewStepper(b, pool, &rebase.TaskOptions{Backoff: harness.At(time.Hour)}, "bench")
	b.ReportAllocs()
	n := 0
	for b.Loop() {
		b.StopTimer()
		harness.EnqueueMany(b, pool, "bench", 500, nil)
		b.StartTimer()
		holds, err := s.Claim("bench", 500, true, false)
		require.NoError(b, err)
		require.Len(b, holds, 500)
		for _, h := range holds {
			s.Begin(h)
			s.Finish(h, harness.ErrBoom)
		}
		require.NoError(b, s.Record())
		n += 500
	}
	b.ReportMetric(float64(n)/b.Elapsed().Seconds(), "jobs/s")
	require.Equal(b, n, harness.NewRigOn(b, pool).Count("status = 'pending' and attempts = 1 and jsonb_array_length(history) = 1 and run_at > now()"))
}

// A worker runs 10,000 jobs of three tasks, with and without one more job whose claim the database rejects. Both runs have the
// rule, and their order alternates. The result is the median of the quotients of their rates.
func BenchmarkRunWithARejectedJob(b *testing.B) {
	for _, rule := range []struct{ name, sql string }{
		{"constraint", `alter table rebase.jobs add check (id <> JOB or status = 'pending')`},
		{"trigger", harness.PoisonFunction + `create trigger poison before update on rebase.jobs for each row when (old.id = JOB) execute function poison('P0001')`},
		{"index", `insert into rebase.jobs (id, task) values (-1, 'other');
			create unique index on rebase.jobs ((true)) where id = -1 or id = JOB and status = 'running'`},
	} {
		for _, work := range []time.Duration{0, 2 * time.Millisecond} {
			for _, id := range []int{5, 5000} { // in the first claim, which is small, and in a large one
				b.Run(fmt.Sprintf("%s/work=%v/job=%d", rule.name, work, id), func(b *testing.B) { benchmarkRejected(b, rule.sql, id, work) })
			}
		}
	}
}

func benchmarkRejected(b *testing.B, rule string, id int, work time.Duration) {
	var quotients []float64
	for b.Loop() {
		var took [2]time.Duration
		for i := range 2 {
			rejected := (i + len(quotients)) % 2
			took[rejected] = runGoodJobs(b, strings.ReplaceAll(rule, "JOB", fmt.Sprint(id*rejected)), rejected, work)
		}
		quotients = append(quotients, float64(took[0])/float64(took[1]))
	}
	slices.Sort(quotients)
	b.ReportMetric(quotients[len(quotients)/2], "×")
}

// runGoodJobs returns the time from the start of a worker to the last of 10,000 handlers.
func runGoodJobs(b *testing.B, rule string, rejected int, work time.Duration) time.Duration {
	r := harness.NewRig(b)
	defer r.Pool.Reset()
	r.Exec(`alter table rebase.jobs set (autovacuum_enabled = off);` + rule) // it would disturb a later run
	harness.EnqueueMany(b, r.Pool, "a", 3400+rejected, nil)
	harness.EnqueueMany(b, r.Pool, "b", 3300, nil)
	harness.EnqueueMany(b, r.Pool, "c", 3300, nil)
	var n atomic.Int64
	done := make(chan struct{})
	w := r.Worker(&rebase.WorkerOptions{Concurrency: 50})
	for _, task := range []string{"a", "b", "c"} {
		w.Register(task, func(context.Context, *rebase.Job) error {
			if work > 0 {
				harness.Pause(work)
			}
			if n.Add(1) == 10_000 {
				close(done)
			}
			return nil
		}, nil)
	}
	began := time.Now()
	s := r.Start(w)
	<-done
	took := time.Since(began)
	require.NoError(b, s.Stop())
	return took
}

// A hundred lanes of four jobs each, as many of a lane at the same time as its limit allows:
// with a limit of one it takes twice the claims that it takes with two.
func BenchmarkClaimLanes(b *testing.B) {
	for _, limit := range []int{1, 2} {
		b.Run(fmt.Sprintf("limit=%d", limit), func(b *testing.B) { benchmarkLanes(b, limit) })
	}
}

func benchmarkLanes(b *testing.B, limit int) {
	const lanes, each = 100, 4
	pool := pgtest.New(b)
	s := harness.NewStepper(b, pool, &rebase.TaskOptions{LaneConcurrency: limit}, "bench")
	b.ReportAllocs()
	n, claims := 0, 0
	for b.Loop() {
		b.StopTimer()
		enqueueLanes(b, pool, lanes, each)
		b.StartTimer()
		for done := 0; done < lanes*each; claims++ {
			holds, err := s.Claim("bench", lanes*each, true, false)
			require.NoError(b, err)
			require.LessOrEqual(b, len(holds), lanes*limit)
			for _, h := range holds {
				s.Begin(h)
				s.Finish(h, nil)
			}
			require.NoError(b, s.Record())
			done += len(holds)
			require.Less(b, claims, 100*(n/(lanes*each)+1), "claims that find nothing")
		}
		n += lanes * each
	}
	b.ReportMetric(float64(n)/b.Elapsed().Seconds(), "jobs/s")
	b.ReportMetric(float64(claims)/float64(n), "claims/job")
	require.Equal(b, n, harness.NewRigOn(b, pool).Count("status = 'succeeded' and runs = 1"))
}

func enqueueLanes(b *testing.B, pool *pgxpool.Pool, lanes, each int) {
	b.Helper()
	items := make([]rebase.Item, lanes*each)
	for i := range items {
		items[i] = rebase.Item{Task: "bench", Options: &rebase.EnqueueOptions{Lane: fmt.Sprint("lane ", i%lanes)}}
	}
	_, err := rebase.New(pool, &rebase.Options{Logger: harness.Quiet()}).EnqueueMany(b.Context(), items)
	require.NoError(b, err)
}

// The cost of a program that a timer starts, when there is nothing to do: it connects, checks
// everything that may be due, and ends.
func BenchmarkRunOnceOnAnEmptyQueue(b *testing.B) {
	w := harness.NewWorker(b, pgtest.New(b), 10, "bench", harness.Succeed, nil)
	b.ReportAllocs()
	for b.Loop() {
		n, err := w.RunOnce(b.Context())
		require.NoError(b, err)
		require.Zero(b, n)
	}
}
