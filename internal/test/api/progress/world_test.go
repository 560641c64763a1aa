package progress

// The state of one play of a story. It belongs to the test's goroutine, except for the gate.

import (
	"context"
	"crypto/sha256"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// tasks are the tasks on which operations act. The first is drawn most often, so that features meet there.
var tasks = []string{"mail", "sync", "bill"}

type world struct {
	t    *testing.T
	ctx  context.Context
	seed uint64
	rand *rand.Rand

	features []feature
	declared map[string]*rebase.TaskOptions
	lanes    []string
	size     int  // of the fleet
	shared   bool // all workers and callers use one Queue, so they need no notifications

	owner                         *pgxpool.Pool
	workerPool                    *pgxpool.Pool
	producer, operator, scheduler *rebase.Queue
	workers                       []*worker
	gate                          gate
	publish                       func(*rebase.EnqueueOptions) // a step; nil in a story without topics

	at         position
	view       *view            // at rest after the last step
	discarding bool             // the current step cancels or deletes jobs
	explained  map[int64]string // the situation in which Explain was last checked for a job
	rescued    []position       // steps in which a timer found jobs
	story      story
}

// A position identifies a step in all plays of a story.
type position struct{ operation, step int }

func (p position) String() string { return fmt.Sprintf("%d.%d", p.operation, p.step) }

func newWorld(t *testing.T, seed uint64) *world {
	pool := pgtest.New(t)
	w := &world{
		t: t, ctx: t.Context(), seed: seed, rand: random(seed, 0), owner: pool, workerPool: pool,
		declared: map[string]*rebase.TaskOptions{}, lanes: []string{""}, view: &view{}, explained: map[int64]string{},
	}
	q := w.newQueue(pool)
	w.producer, w.operator, w.scheduler = q, q, q
	for _, task := range tasks {
		w.declared[task] = &rebase.TaskOptions{}
	}
	var names []string
	for _, f := range features {
		w.rand = random(seed, f.name) // a new feature does not change which others a seed has
		if !w.chance(f.percent) {
			continue
		}
		table := f.table()
		w.features, names = append(w.features, table), append(names, f.name)
		if table.setup != nil {
			table.setup(w)
		}
	}
	w.story.add("features %v, %d workers, one Queue for all: %v", names, w.size, w.shared)
	for _, task := range tasks {
		w.story.add("task %s: %s", task, describe(*w.declared[task]))
	}
	t.Cleanup(func() {
		t.Logf("REBASE_PROGRESS_SEEDS=%d\n%s", seed, &w.story)
		w.gate.open(func(*rebase.Job) ending { return succeeds })
		for _, k := range w.workers {
			k.cancel()
			<-k.done
		}
	})
	return w
}

func (w *world) newQueue(pool *pgxpool.Pool) *rebase.Queue {
	return rebase.New(pool, &rebase.Options{Logger: slog.New(slog.NewTextHandler(&w.story, &slog.HandlerOptions{Level: slog.LevelWarn}))})
}

// random returns the random numbers for one purpose in a story.
func random(seed uint64, purpose any) *rand.Rand {
	return rand.New(rand.NewChaCha8(sha256.Sum256(fmt.Appendln(nil, seed, purpose))))
}

func pick[T any](w *world, list ...T) T { return list[w.rand.IntN(len(list))] }

func (w *world) chance(percent int) bool { return w.rand.IntN(100) < percent }

func (w *world) task() string { return tasks[pick(w, 0, 0, 0, 0, 1, 1, 2)] }

// withJob calls f with one of the jobs that match, if there is one.
func (w *world) withJob(match func(*job) bool, f func(*job)) {
	if list := w.view.where(func(j *job) bool { return j.ID != 0 && j.Task != tickTask && match(j) }); len(list) > 0 {
		f(pick(w, list...))
	}
}
