package sealed_test

// Sealed values in jobs: each kind of value through a deploy that lacks its key, and everything that shows a job.

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/dashboard"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/sealed"
)

type letter = sealed.Value[Letter]

const (
	corrected rebase.Signal[letter]           = "corrected"
	lookUp    rebase.Workflow[any, letter]    = "look-up"
	archive   rebase.Workflow[letter, string] = "archive"
)

// A shop has one job of the task "print", which has only one attempt.
type shop struct {
	*harness.Rig
	id       int64
	register func(*rebase.Worker)
	effects  int      // the calls of fetch
	printed  []Letter // by handlers that have succeeded
}

func newShop(t *testing.T, payload any) *shop {
	deploy(t, "2026")
	s := &shop{Rig: harness.NewRig(t)}
	s.id = harness.One(t)(s.Q.Enqueue(t.Context(), "print", payload, &rebase.EnqueueOptions{MaxAttempts: 1}))
	return s
}

func (s *shop) fetch(context.Context) (letter, error) {
	s.effects++
	return sealed.Of(ada), nil
}

// prints registers a handler that prints the letter that get returns.
func (s *shop) prints(get func(ctx context.Context, job *rebase.Job) (letter, error)) {
	s.register = func(w *rebase.Worker) {
		w.Register("print", func(ctx context.Context, job *rebase.Job) error {
			l, err := get(ctx, job)
			if err == nil {
				s.printed = append(s.printed, l.Value)
			}
			return err
		}, nil)
	}
}

// work makes the job due, and runs it with a new worker.
func (s *shop) work() *rebase.Job {
	s.Exec(`update rebase.jobs set run_at = now() where id = $1 and status = 'pending'`, s.id)
	w := s.Worker(nil)
	s.register(w)
	_, err := w.RunOnce(s.T.Context())
	require.NoError(s.T, err)
	return s.Job(s.id)
}

// finishChild runs the job of lookUp.
func (s *shop) finishChild() {
	w := s.Worker(nil)
	lookUp.Handle(w, func(ctx context.Context, _ *rebase.Job, _ any) (letter, error) { return s.fetch(ctx) }, nil)
	_, err := w.RunOnce(s.T.Context())
	require.NoError(s.T, err)
}

// requireStop runs the job, whose error must advise a deploy and no edit.
func (s *shop) requireStop(reason string) {
	job := s.work()
	require.Equal(s.T, rebase.StatusPending, job.Status, job.LastError)
	require.Zero(s.T, job.Attempts)
	require.Contains(s.T, job.LastError, reason)
	require.NotRegexp(s.T, "--drop-signal|--forget-step|--new-path|stored steps", job.LastError)
	require.Contains(s.T, job.LastError, "deploy the key")
	require.Contains(s.T, job.LastError, "does not fit", "the runbook selects all stopped jobs by these words")
	require.Empty(s.T, s.printed)
}

// requireHealing deploys the key, with which the job must print its letter.
func (s *shop) requireHealing() {
	deploy(s.T, "eu:2027", "2026")
	job := s.work()
	require.Equal(s.T, rebase.StatusSucceeded, job.Status, job.LastError)
	require.Equal(s.T, []Letter{ada}, s.printed)
	require.LessOrEqual(s.T, s.effects, 1)
	s.requireSecrecy()
}

// requireSecrecy searches the tables, the log and the pages that an operator sees.
func (s *shop) requireSecrecy() {
	for _, table := range harness.List[string](s.Rig, `select oid::regclass::text from pg_class where relkind = 'r' and relnamespace = (select relnamespace from pg_class where oid = 'rebase.jobs'::regclass)`) {
		require.Zero(s.T, harness.Ask[int](s.Rig, `select count(*) from `+table+` t where t::text like '%St James%'`), table)
	}
	require.Empty(s.T, s.Log.Matching("St James"))
	pages := dashboard.New(s.Q, &dashboard.Options{Operator: func(*http.Request) string { return "ada" }})
	for _, path := range []string{"/", "/jobs?task=print&status=" + string(s.Job(s.id).Status), fmt.Sprint("/job?id=", s.id)} {
		page := httptest.NewRecorder()
		pages.ServeHTTP(page, httptest.NewRequestWithContext(s.T.Context(), http.MethodGet, path, nil))
		require.Equal(s.T, http.StatusOK, page.Code, path)
		require.NotContains(s.T, page.Body.String(), "St James", path)
	}
}

// readers return a shop whose job will read a value that the key "2026" has sealed.
var readers = map[string]func(t *testing.T) *shop{
	"payload": func(t *testing.T) *shop {
		s := newShop(t, sealed.Of(ada))
		s.register = func(w *rebase.Worker) {
			rebase.Handle(w, "print", func(_ context.Context, _ *rebase.Job, l letter) error {
				s.printed = append(s.printed, l.Value)
				return nil
			}, nil)
		}
		return s
	},
	"field of a payload in a batch": func(t *testing.T) *shop {
		type order struct{ Letter *letter }
		s := newShop(t, order{new(sealed.Of(ada))})
		s.register = func(w *rebase.Worker) {
			rebase.Task[order]("print").HandleBatch(w, func(_ context.Context, batch rebase.Batch[order]) error {
				s.printed = append(s.printed, batch[0].Payload.Letter.Value)
				return nil
			}, nil)
		}
		return s
	},
	"step": func(t *testing.T) *shop {
		return snoozesAfter(t, func(s *shop, ctx context.Context, job *rebase.Job) (letter, error) {
			return rebase.Step(ctx, job, "fetch", s.fetch)
		})
	},
	"try": func(t *testing.T) *shop {
		return snoozesAfter(t, func(s *shop, ctx context.Context, job *rebase.Job) (letter, error) {
			l, _, err := rebase.Try(ctx, job, "fetch", s.fetch, nil)
			return l, err
		})
	},
	"checkpoint": func(t *testing.T) *shop {
		return snoozesAfter(t, func(_ *shop, ctx context.Context, job *rebase.Job) (l letter, err error) {
			if err := job.Saved(&l); err != nil || l.Value == ada {
				return l, err
			}
			return l, job.Save(ctx, sealed.Of(ada))
		})
	},
	"signal": func(t *testing.T) *shop {
		s := newShop(t, nil)
		require.NoError(t, corrected.Send(t.Context(), s.Q, s.id, sealed.Of(ada)))
		s.prints(func(ctx context.Context, job *rebase.Job) (letter, error) {
			l, _, err := corrected.Await(ctx, job, 0)
			return l, err
		})
		return s
	},
	"signal in a Select": func(t *testing.T) *shop {
		s := newShop(t, nil)
		require.NoError(t, corrected.Send(t.Context(), s.Q, s.id, sealed.Of(ada)))
		s.prints(func(ctx context.Context, job *rebase.Job) (l letter, err error) {
			_, err = job.Select(ctx, "outcome", 0, corrected.Into(&l))
			return l, err
		})
		return s
	},
	"result of a child": func(t *testing.T) *shop {
		s := newShop(t, nil)
		s.prints(func(ctx context.Context, job *rebase.Job) (l letter, err error) {
			child, err := lookUp.Start(ctx, job, "look up", nil, nil)
			if err == nil {
				l, _, err = child.Await(ctx, job)
			}
			return l, err
		})
		s.work()
		s.finishChild()
		return s
	},
	"result of another job": func(t *testing.T) *shop {
		s := newShop(t, nil)
		other := harness.One(t)(lookUp.Enqueue(t.Context(), s.Q, nil, nil))
		s.finishChild()
		ended := s.Job(other)
		s.prints(func(context.Context, *rebase.Job) (letter, error) { return lookUp.Result(ended) })
		return s
	},
	"result of another job in a batch": func(t *testing.T) *shop {
		s := newShop(t, nil)
		other := harness.One(t)(lookUp.Enqueue(t.Context(), s.Q, nil, nil))
		s.finishChild()
		ended := s.Job(other)
		s.register = func(w *rebase.Worker) {
			rebase.Task[any]("print").HandleBatch(w, func(context.Context, rebase.Batch[any]) error {
				l, err := lookUp.Result(ended)
				if err == nil {
					s.printed = append(s.printed, l.Value)
				}
				return err
			}, nil)
		}
		return s
	},
	"step of another job": func(t *testing.T) *shop {
		s := newShop(t, nil)
		other := s.Enqueue("other", nil)
		s.Once("other", nil, func(ctx context.Context, job *rebase.Job) error {
			_, err := rebase.Step(ctx, job, "fetch", s.fetch)
			return err
		})
		s.prints(func(ctx context.Context, _ *rebase.Job) (letter, error) {
			l, _, err := rebase.StoredStep[letter](ctx, s.Q, other, "fetch")
			return l, err
		})
		return s
	},
}

// snoozesAfter returns a shop whose job has called get in one run.
func snoozesAfter(t *testing.T, get func(*shop, context.Context, *rebase.Job) (letter, error)) *shop {
	s := newShop(t, nil)
	s.prints(func(ctx context.Context, job *rebase.Job) (letter, error) {
		l, err := get(s, ctx, job)
		return l, errors.Join(err, rebase.Snooze(time.Hour))
	})
	s.work()
	s.prints(func(ctx context.Context, job *rebase.Job) (letter, error) { return get(s, ctx, job) })
	return s
}

func TestAJobWhoseKeyIsMissingStopsUntilADeployBringsIt(t *testing.T) {
	for name, newReader := range readers {
		t.Run(name, func(t *testing.T) {
			s := newReader(t)
			deploy(t)
			s.requireStop(`the key "2026" is missing; pass it to sealed.SetKeys`)
			deploy(t, "eu:2027")
			s.requireStop(`the key "2026" is missing`)
			require.NoError(t, sealed.SetKeys(sealed.Keys{Current: "2026", ByName: map[string][]byte{"2026": secrets["eu:2027"]}}))
			s.requireStop(`the key "2026" does not open the value`)
			s.requireSecrecy()
			s.requireHealing()
		})
	}
}

func TestAWorkerWithoutKeysStopsBeforeItGetsAValueThatItCannotSeal(t *testing.T) {
	for name, register := range map[string]func(s *shop){
		"step": func(s *shop) {
			s.prints(func(ctx context.Context, job *rebase.Job) (letter, error) {
				return rebase.Step(ctx, job, "fetch", s.fetch)
			})
		},
		"try": func(s *shop) {
			s.prints(func(ctx context.Context, job *rebase.Job) (letter, error) {
				l, _, err := rebase.Try(ctx, job, "fetch", s.fetch, &rebase.TryOptions{MaxAttempts: 1})
				return l, err
			})
		},
		"payload of a child": func(s *shop) {
			s.prints(func(ctx context.Context, job *rebase.Job) (letter, error) {
				_, err := archive.Start(ctx, job, "archive", sealed.Of(ada), nil)
				return sealed.Of(ada), err
			})
		},
		"result": func(s *shop) {
			s.register = func(w *rebase.Worker) {
				rebase.Workflow[any, letter]("print").Handle(w, func(ctx context.Context, _ *rebase.Job, _ any) (letter, error) {
					s.printed = append(s.printed, ada)
					return s.fetch(ctx)
				}, nil)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := newShop(t, nil)
			register(s)
			deploy(t)
			s.requireStop("this process has no keys; call sealed.SetKeys")
			require.Zero(t, s.effects)
			s.requireHealing()
		})
	}
}

func TestAJobInACallersBatchIsSealed(t *testing.T) {
	r := harness.NewRig(t)
	deploy(t, "2026")
	batch := new(pgx.Batch)
	done, err := r.Q.EnqueueInBatch(t.Context(), batch, PrintLetter.Item(sealed.Of(ada), nil))
	require.NoError(t, err)
	require.NoError(t, r.Pool.SendBatch(t.Context(), batch).Close())
	stored := string(r.Job(done.ID).Payload)
	require.Contains(t, stored, "sealed:2026:")
	require.Equal(t, ada, opened[Letter](t, stored))
}

func TestWithoutKeysAnEnqueueFails(t *testing.T) {
	r := harness.NewRig(t)
	deploy(t)
	_, err := PrintLetter.Enqueue(t.Context(), r.Q, sealed.Of(ada), nil)
	require.ErrorAs(t, err, new(*rebase.PayloadError))
	require.ErrorContains(t, err, "call sealed.SetKeys")
	require.Zero(t, r.Count("true"))
}

func TestOtherFailuresUseAttemptsAndShowNoValue(t *testing.T) {
	fails := func(h func(letter) error) func(*rebase.Worker) {
		return func(w *rebase.Worker) {
			rebase.Handle(w, "print", func(_ context.Context, _ *rebase.Job, l letter) error { return h(l) }, nil)
		}
	}
	for want, c := range map[string]struct {
		payload  any
		register func(*rebase.Worker)
	}{
		"is damaged":       {"sealed:2026:?", fails(nil)},
		"cannot unmarshal": {sealed.Of(map[string][]string{"Street": {secret}}), fails(nil)},
		"cannot print ***": {sealed.Of(ada), fails(func(l letter) error { return fmt.Errorf("cannot print %+v", l) })},
		"panic: ***":       {sealed.Of(ada), fails(func(l letter) error { panic(l) })},
		"time.ParseError": {sealed.Of(map[string]string{secret: secret}), func(w *rebase.Worker) {
			rebase.Handle(w, "print", func(context.Context, *rebase.Job, sealed.Value[map[string]time.Time]) error { return nil }, nil)
		}},
	} {
		s := newShop(t, c.payload)
		s.register = c.register
		job := s.work()
		require.Equal(t, rebase.StatusFailed, job.Status, want)
		require.Contains(t, job.LastError, want)
		require.NotEmpty(t, s.Log.Matching("failed for good"))
		s.requireSecrecy()
	}
}

func TestTheChecksOfTypesLookInsideASealedValue(t *testing.T) {
	s := newShop(t, nil)
	type outcome struct{ Err error }
	_, err := rebase.Task[sealed.Value[outcome]]("other").Enqueue(t.Context(), s.Q, sealed.Of(outcome{errors.New(secret)}), nil)
	require.ErrorContains(t, err, "its own type cannot decode it")

	type receipt struct{ id int }
	s.prints(func(ctx context.Context, job *rebase.Job) (l letter, err error) {
		_, err = rebase.Step(ctx, job, "pay", func(context.Context) (*sealed.Value[receipt], error) {
			s.effects++
			return new(sealed.Of(receipt{1})), nil
		})
		return l, err
	})
	require.Contains(t, s.work().LastError, "$.Value.id is unexported")
	require.Zero(t, s.effects)
}

// Each start seals the payload again, with another nonce.
func TestASealedScheduleKeepsItsSlotThroughDeploys(t *testing.T) {
	r := harness.NewRig(t)
	const stored = `select payload #>> '{}' from rebase.schedules`
	var next []time.Time
	for _, key := range []string{"2026", "eu:2027"} {
		deploy(t, key)
		w := r.Worker(nil)
		PrintLetter.Schedule(w, rebase.Schedule{ID: "yearly", Cron: "0 0 1 1 *"}, sealed.Of(ada))
		PrintLetter.Handle(w, func(context.Context, *rebase.Job, letter) error { return nil }, nil)
		_, err := w.RunOnce(t.Context())
		require.NoError(t, err)
		require.Contains(t, harness.Ask[string](r, stored), "sealed:"+key+":")
		next = append(next, harness.Ask[time.Time](r, `select next_slot from rebase.schedules`))
	}
	require.Equal(t, next[0], next[1])
}

func TestAPlainNullIsASignalOnlyForASealedTypeThatCanBeNull(t *testing.T) {
	s := newShop(t, nil)
	require.NoError(t, rebase.Signal[any]("corrected").Send(t.Context(), s.Q, s.id, nil))
	s.Once("print", nil, func(ctx context.Context, job *rebase.Job) error {
		_, _, err := rebase.Signal[sealed.Value[*Letter]]("corrected").Await(ctx, job, time.Hour)
		return err
	})
	require.Equal(t, rebase.StatusSucceeded, s.Job(s.id).Status)

	id := s.Enqueue("print", nil)
	require.NoError(t, rebase.Signal[any]("corrected").Send(t.Context(), s.Q, id, nil))
	s.Once("print", nil, func(ctx context.Context, job *rebase.Job) error {
		_, _, err := corrected.Await(ctx, job, time.Hour)
		return err
	})
	require.Contains(t, s.Job(id).LastError, "it has no value")
}
