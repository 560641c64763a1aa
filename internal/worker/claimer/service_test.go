package claimer_test

// An ordinary service has many tasks, a few workers, and jobs that arrive one by one. These tests count what its jobs cost the server.

import (
	"fmt"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/internal/worker/claimer/planner"
)

// A serviceCost is what each job of a service costs: the pages with its enqueue, and the statements of the workers.
type serviceCost struct{ pages, statements, beats float64 }

// idleTaskPages is what a beat reads for a task without jobs: two levels of two indexes.
const idleTaskPages = 4

// runService enqueues jobs for the first task at 100 a second. The start and the end of the workers are measured alone, and subtracted.
func runService(t *testing.T, tasks, workers int, options func(i int) *rebase.EnqueueOptions) serviceCost {
	const jobs = 300
	names := make([]string, tasks)
	for i := range names {
		names[i] = fmt.Sprint("task ", i)
	}
	var counter statementCounter
	r := harness.NewRigOn(t, pgtest.NewWith(t, func(c *pgxpool.Config) { c.ConnConfig.Tracer = &counter }))
	producer := r.Elsewhere(rebase.Gated)
	run := func(jobs int) (pages, statements int) {
		pages = pagesOf(r, func() {
			var all []*harness.Sleeper
			for range workers {
				all = append(all, r.Drowsy(&rebase.WorkerOptions{Concurrency: 32}, names...))
			}
			for _, s := range all {
				r.Until(s.Asleep, "the worker is asleep")
			}
			before := counter.Load()
			arrivals := time.NewTicker(10 * time.Millisecond)
			defer arrivals.Stop()
			for i := range jobs {
				<-arrivals.C
				harness.One(t)(producer.Enqueue(t.Context(), names[0], nil, options(i)))
			}
			r.Until(func() bool {
				began := 0
				for _, s := range all {
					began += len(s.Began)
				}
				return began == jobs
			}, "all jobs have begun")
			statements = int(counter.Load() - before)
			for _, s := range all {
				require.NoError(t, s.Stop())
			}
		})
		return pages, statements
	}
	idlePages, _ := run(0)
	began := time.Now()
	pages, statements := run(jobs)
	cost := serviceCost{pages: float64(pages-idlePages) / jobs, statements: float64(statements) / jobs}
	cost.beats = float64(time.Since(began)/planner.Beat) / jobs
	t.Logf("%d tasks, %d workers: %.0f pages and %.1f statements for each job", tasks, workers, cost.pages, cost.statements)
	return cost
}

func TestIdleTasksAndWorkersCostAServiceNoStatementsAndFewPages(t *testing.T) {
	pgtest.InCheck(t)
	pgtest.Alone(t)
	plain := func(int) *rebase.EnqueueOptions { return nil }
	one := runService(t, 1, 1, plain)
	require.Less(t, one.pages, 80.0)
	require.Less(t, one.statements, 8.0)
	many := runService(t, 100, 3, plain)
	require.Less(t, many.pages, 2*one.pages+100*many.beats*idleTaskPages)
	require.Less(t, many.statements, 2*one.statements)
}

func TestIdleTasksDoNotMakeSequencesExpensive(t *testing.T) {
	pgtest.InLong(t)
	pgtest.Alone(t)
	inSequence := func(i int) *rebase.EnqueueOptions { return &rebase.EnqueueOptions{Sequence: fmt.Sprint(i)} }
	one := runService(t, 1, 1, inSequence)
	many := runService(t, 100, 1, inSequence)
	require.Less(t, many.pages, 2*one.pages+100*2*many.beats*idleTaskPages, "a skim also follows each pass")
}
