package rebasetest_test

// Each case runs in a test's transaction, with a pool, and with a real worker. The handlers must see the same in all.

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/rebasetest"
)

const (
	subject  rebase.Task[int]  = "subject"  // has the handler of the case
	observer rebase.Task[int]  = "observer" // subscribes, and lists its children
	happened rebase.Topic[int] = "happened"
)

// A stage is the queue and the database of a case.
type stage struct {
	*harness.Rig
	db interface {
		Begin(context.Context) (pgx.Tx, error)
	}
	subscribe func()
	seen      []string
}

func (s *stage) in(f func(pgx.Tx) error) error { return pgx.BeginFunc(s.T.Context(), s.db, f) }

func (s *stage) enqueue(task rebase.Task[int], n int, opts rebase.EnqueueOptions) (made rebase.Enqueued) {
	require.NoError(s.T, s.in(func(tx pgx.Tx) (err error) {
		made, err = task.EnqueueTx(s.T.Context(), s.Q, tx, n, &opts)
		return err
	}))
	return made
}

func (s *stage) publish(ctx context.Context, n int) error {
	return s.in(func(tx pgx.Tx) error {
		_, err := happened.PublishTx(ctx, s.Q, tx, n, nil)
		return err
	})
}

func (s *stage) family(children ...int) int64 {
	var opts rebase.EnqueueOptions
	for _, n := range children {
		opts.Children = append(opts.Children, subject.Item(n, nil))
	}
	return s.enqueue(observer, 0, opts).ID
}

var replacing = rebase.EnqueueOptions{IdempotencyKey: "k", Replace: true}

func one(s *stage) { s.enqueue(subject, 1, replacing) }

type agreement struct {
	begin  func(*stage)
	handle func(ctx context.Context, s *stage, job *rebase.Job, n int) error
	want   []string
}

var agreements = map[string]agreement{
	"a parent reads its children": {
		begin: func(s *stage) { s.family(1, 2) },
		handle: func(_ context.Context, _ *stage, job *rebase.Job, n int) error {
			if n == 2 {
				return rebase.Permanent(errBoom)
			}
			return job.SetResult(10)
		},
		want: []string{"1 from 0", "2 from 0", "observed 0", "child 1 succeeded 10", "child 2 failed "},
	},
	"a child adds a sibling": {
		begin: func(s *stage) { s.family(1) },
		handle: func(ctx context.Context, s *stage, job *rebase.Job, n int) (err error) {
			if n == 1 {
				_, err = subject.Enqueue(ctx, s.Q, 2, &rebase.EnqueueOptions{Parent: job.Parent})
			}
			return err
		},
		want: []string{"1 from 0", "2 from 0", "observed 0", "child 1 succeeded ", "child 2 succeeded "},
	},
	"the last child is cancelled": {
		begin: func(s *stage) {
			s.family(1)
			require.NoError(s.T, s.in(func(tx pgx.Tx) error {
				return s.Q.CancelTx(s.T.Context(), tx, rebasetest.RequireEnqueued(s.T, tx, subject).ID, "")
			}))
		},
		want: []string{"observed 0", "child 1 cancelled "},
	},
	"a request publishes": {
		begin: func(s *stage) { s.subscribe(); require.NoError(s.T, s.publish(s.T.Context(), 5)) },
		want:  []string{"observed 5"},
	},
	"a handler publishes": {
		begin:  one,
		handle: func(ctx context.Context, s *stage, _ *rebase.Job, _ int) error { return s.publish(ctx, 5) },
		want:   []string{"1 from 0", "observed 5"},
	},
	"a dead letter is an event": {
		begin:  one,
		handle: func(context.Context, *stage, *rebase.Job, int) error { return rebase.Permanent(errBoom) },
		want:   []string{"1 from 0", "observed 1"},
	},
	"a waiting job is debounced": {
		begin: func(s *stage) {
			s.enqueue(subject, 1, rebase.EnqueueOptions{IdempotencyKey: "k", Debounce: time.Hour})
			s.enqueue(subject, 2, rebase.EnqueueOptions{IdempotencyKey: "k", Debounce: time.Millisecond})
			s.Exec(`select pg_sleep(0.001)`) // the job is then due by the clock of the database
		},
		want: []string{"2 from 0"},
	},
	"a running job is followed": {
		begin: one,
		handle: func(_ context.Context, s *stage, _ *rebase.Job, n int) error {
			if n == 1 {
				s.enqueue(subject, 2, replacing)
				s.enqueue(subject, 3, replacing)
			}
			return nil
		},
		want: []string{"1 from 0", "3 from 0"},
	},
	"a checkpoint lasts until the payload is replaced": {
		begin: one,
		handle: func(ctx context.Context, s *stage, job *rebase.Job, n int) error {
			if n == 2 {
				return nil
			}
			if job.Attempts == 2 {
				s.enqueue(subject, 2, replacing)
			}
			return errors.Join(job.Save(ctx, 7), errBoom)
		},
		want: []string{"1 from 0", "1 from 7", "2 from 0"},
	},
	"a step lasts until the payload is replaced": {
		begin: one,
		handle: func(ctx context.Context, s *stage, job *rebase.Job, n int) error {
			if _, err := rebase.Step(ctx, job, "a", func(context.Context) (int, error) { s.seen = append(s.seen, "step"); return n, nil }); err != nil || n == 2 {
				return err
			}
			if job.Attempts == 2 {
				s.enqueue(subject, 2, replacing)
			}
			return errBoom
		},
		want: []string{"1 from 0", "step", "1 from 0", "2 from 0", "step"},
	},
	"a failed StepTx is rolled back": {
		begin: one,
		handle: func(ctx context.Context, s *stage, job *rebase.Job, _ int) error {
			_, err := rebase.StepTx(ctx, job, "a", func(ctx context.Context, tx pgx.Tx) (any, error) {
				if _, err := observer.EnqueueTx(ctx, s.Q, tx, 10+job.Attempts, nil); err != nil || job.Attempts == 2 {
					return nil, err
				}
				return nil, errBoom
			})
			return err
		},
		want: []string{"1 from 0", "1 from 0", "observed 12"},
	},
	"a signal arrives before the job parks": {
		begin: one,
		handle: func(ctx context.Context, s *stage, job *rebase.Job, _ int) error {
			by, ok, err := approved.Await(ctx, job, 0)
			if !ok {
				return errors.Join(err, approved.Send(ctx, s.Q, job.ID, "ann"))
			}
			s.seen = append(s.seen, by)
			return nil
		},
		want: []string{"1 from 0", "1 from 0", "ann"},
	},
}

// worker returns a worker whose handlers note what they see.
func (c agreement) worker(s *stage) *rebase.Worker {
	w := s.Worker(&rebase.WorkerOptions{Concurrency: 1, Backoff: harness.At(time.Millisecond)})
	happened.Subscribe(w, observer)
	if slices.Contains(c.want, "observed 1") {
		subject.Failed().Subscribe(w, observer)
	}
	subject.Handle(w, func(ctx context.Context, job *rebase.Job, n int) error {
		saved := 0
		err := job.Saved(&saved)
		if s.seen = append(s.seen, fmt.Sprint(n, " from ", saved)); err != nil || c.handle == nil {
			return err
		}
		return c.handle(ctx, s, job, n)
	}, nil)
	observer.Handle(w, func(ctx context.Context, job *rebase.Job, n int) error {
		s.seen = append(s.seen, fmt.Sprint("observed ", n))
		for child, err := range s.Q.Jobs(ctx, rebase.Filter{Parent: job.ID}) {
			if err != nil {
				return err
			}
			s.seen = append(s.seen, fmt.Sprintf("child %s %s %s", child.Payload, child.Status, string(child.Result)))
		}
		return nil
	}, nil)
	return w
}

// work runs the jobs of subject, and then those of observer, which must be due.
func (c agreement) work(t *testing.T, db rebasetest.DB, w *rebase.Worker) {
	pending := func(task rebase.Task[int]) []*rebase.Job {
		return slices.DeleteFunc(rebasetest.Enqueued(t, db, task), func(j *rebase.Job) bool { return j.Status != rebase.StatusPending })
	}
	for range c.want {
		if jobs := pending(subject); len(jobs) > 0 {
			rebasetest.WorkJob(t, db, w, jobs[0])
		}
	}
	for range pending(observer) {
		rebasetest.WorkOne(t, db, w, observer)
	}
}

func TestHandlersSeeTheSameInATestAsInAWorker(t *testing.T) {
	t.Parallel()
	for name, c := range agreements {
		t.Run(name, func(t *testing.T) {
			pgtest.InCheckExcept(t, "a request publishes", "a parent reads its children")
			t.Parallel()
			r := harness.NewRig(t)
			tx := newBenchOn(t, r.Pool).tx
			s := &stage{Rig: r, db: tx}
			s.subscribe = func() { rebasetest.Subscribe(t, tx, c.worker(s)) }
			c.begin(s)
			c.work(t, tx, c.worker(s))
			require.Equal(t, c.want, s.seen, "in a transaction")
			require.NoError(t, tx.Rollback(t.Context()))
			require.Zero(t, r.Count(`true`)+harness.Ask[int](r, `select count(*) from rebase.subscriptions`), "nothing was committed")

			own := harness.NewRig(t)
			s = &stage{Rig: own, db: own.Pool}
			s.subscribe = func() { rebasetest.Subscribe(t, own.Pool, c.worker(s)) }
			c.begin(s)
			c.work(t, own.Pool, c.worker(s))
			require.Equal(t, c.want, s.seen, "with a pool")

			s = &stage{Rig: r, db: r.Pool}
			once := func() {
				_, err := c.worker(s).RunOnce(t.Context())
				require.NoError(t, err)
			}
			s.subscribe = once
			c.begin(s)
			once()
			require.Equal(t, c.want, s.seen, "in a worker")
		})
	}
}
