package rebaseotel_test

import (
	"cmp"
	"context"
	"fmt"
	"runtime"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"
	"go.opentelemetry.io/otel/codes"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/bridge"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/worker/dispatch"
	rebaseotel "github.com/rebasejobs/rebase/otel"
)

// An attempt is a running handler, which can cause events in its worker.
type attempt struct {
	*harness.Rig
	ctx    context.Context
	job    *rebase.Job
	worker *rebase.Worker
}

func (a attempt) dispatcher() *dispatch.Dispatcher { return bridge.CurrentRun(a.worker).Dispatcher }

func (a attempt) step(name string, result error) error {
	_, err := rebase.Step(a.ctx, a.job, name, func(context.Context) (int, error) { return 1, result })
	return err
}

func (a attempt) shutDown() error {
	a.dispatcher().EndSteps(time.Now())
	a.dispatcher().EndHandlers()
	return context.Cause(a.ctx)
}

func (a attempt) outlastLease() error {
	a.Until(func() bool {
		a.dispatcher().Suspended(time.Hour)
		return a.ctx.Err() != nil
	}, "the lease has run out")
	return context.Cause(a.ctx)
}

// events precede the handler's answer. Each returns the error that the handler sees.
var events = map[string]func(attempt) error{
	"nothing":    func(attempt) error { return errBoom },
	"a shutdown": attempt.shutDown,
	"an outage":  attempt.outlastLease,
	"a wait":     func(a attempt) error { return a.job.Sleep(a.ctx, "pause", time.Hour) },
	"a timeout": func(a attempt) error {
		harness.TimeOut(a.worker)
		return context.Cause(a.ctx)
	},
	"a cancellation": func(a attempt) error {
		err := a.Q.Cancel(a.T.Context(), a.job.ID, "")
		a.RenewUntil(a.worker, func() bool { return a.ctx.Err() != nil }, "the worker knows")
		return cmp.Or(err, context.Cause(a.ctx))
	},
	"a handover": func(a attempt) error {
		a.dispatcher().EndSteps(time.Now())
		return a.step("next", nil)
	},
	"a shutdown after a failed step": func(a attempt) error {
		_ = a.step("bounced", errBoom)
		_ = a.shutDown()
		return a.step("next", nil)
	},
	"an outage before a step": func(a attempt) error {
		_ = a.outlastLease()
		return a.step("next", nil)
	},
	"an outage that undoes a step": func(a attempt) error {
		_, err := rebase.StepTx(a.ctx, a.job, "book", func(ctx context.Context, tx pgx.Tx) (any, error) {
			return tx.Exec(ctx, `select pg_terminate_backend(pg_backend_pid())`)
		})
		return err
	},
	"a committed CompleteTx":   func(a attempt) error { return cmp.Or(harness.Complete(a.ctx, a.Rig, a.job, true), errBoom) },
	"a rolled back CompleteTx": func(a attempt) error { return cmp.Or(harness.Complete(a.ctx, a.Rig, a.job, false), errBoom) },
}

var answers = map[string]func(error) error{
	"nil":           func(error) error { return nil },
	"the error":     func(err error) error { return fmt.Errorf("ship: %w", err) },
	"another error": func(error) error { return errBoom },
	"a refusal":     func(error) error { return harness.PgError("53300") },
	"Permanent":     rebase.Permanent,
	"RetryAfter":    func(err error) error { return rebase.RetryAfter(time.Hour, err) },
	"RateLimited":   func(err error) error { return rebase.RateLimited(time.Hour, err) },
	"Snooze":        func(error) error { return rebase.Snooze(time.Hour) },
	"ErrCancelled":  func(error) error { return rebase.ErrCancelled },
	"a panic":       func(err error) error { panic(err) },
	"Goexit":        func(error) error { runtime.Goexit(); return nil },
}

// unknowable reports whether only the database knows the outcome when the middleware ends its span. That also holds for
// a job that is cancelled or taken after its handler has returned.
func unknowable(event, answer string) bool {
	if answer == "nil" {
		return event == "a rolled back CompleteTx"
	}
	return event == "a committed CompleteTx"
}

// recorded returns the outcome of the job's only run, in the words of spans.
func recorded(job *rebase.Job) string {
	switch {
	case job.Status != rebase.StatusPending:
		return string(job.Status)
	case len(job.History) == 0: // a wait
		return "snoozed"
	case job.History[0].Outcome == "setback":
		return "failed"
	}
	return job.History[0].Outcome
}

func TestTheSpanOfAStopNamesItEvenIfTheHandlerHidesTheError(t *testing.T) {
	t.Parallel()
	r := newRig(t, rebaseotel.Options{})
	db := harness.NewRigOn(t, r.pool)
	db.Enqueue("order", nil)
	run := func(wait string, middleware ...rebase.Middleware) {
		db.Exec(`update rebase.jobs set run_at = now()`)
		w := db.Worker(&rebase.WorkerOptions{Middleware: middleware})
		w.Register("order", func(ctx context.Context, job *rebase.Job) error {
			_ = job.Sleep(ctx, wait, time.Hour)
			return nil
		}, nil)
		_, err := w.RunOnce(t.Context())
		require.NoError(t, err)
	}
	run("old")
	run("renamed", r.tel.Middleware)

	spans := r.named("process order") // on a slow machine, RunOnce also runs the job after its stop
	require.NotEmpty(t, spans)
	span := spans[0]
	require.Equal(t, "stopped", attrs(span.Attributes)["messaging.rebase.outcome"])
	require.Equal(t, "mismatch", attrs(span.Attributes)["error.type"])
	require.Regexp(t, `"renamed" is new.*"old"`, span.Status.Description)
}

func TestTheOutcomeOfASpanIsTheOneThatTheWorkerRecords(t *testing.T) {
	t.Parallel()
	for event, happen := range events {
		t.Run(event, func(t *testing.T) {
			t.Parallel()
			r := newRig(t, rebaseotel.Options{})
			db := harness.NewRigOn(t, r.pool)
			db.Effects()
			for name, answer := range answers {
				job := r.runOne(db, name, func(a attempt) error { return answer(happen(a)) })
				span := r.only("process " + name)
				outcome := attrs(span.Attributes)["messaging.rebase.outcome"]
				if outcome == "panicked" {
					outcome = "failed"
				}
				if unknowable(event, name) {
					require.NotEqual(t, recorded(job), outcome, name)
					continue
				}
				require.Equal(t, recorded(job), outcome, name)

				cleanHandover := event == "a handover" && name != "a panic" && name != "Goexit"
				interrupted := outcome == "released" && !cleanHandover
				isError := outcome == "failed" || interrupted
				require.Equal(t, isError, span.Status.Code == codes.Error, name)
				require.Equal(t, isError, len(span.Events) > 0, name)
				require.Equal(t, isError, r.counts("messaging.client.consumed.messages")[name] == 0, "%s: the metric has an error.type", name)
			}
		})
	}
}

// The history gets its entry from the worker that has taken the job.
func TestTheSpanOfAnAttemptThatHasLostItsJobIsReleasedWhateverItsAnswer(t *testing.T) {
	t.Parallel()
	r := newRig(t, rebaseotel.Options{})
	db := harness.NewRigOn(t, r.pool)
	for name, answer := range answers {
		r.runOne(db, name, func(a attempt) error {
			a.Lose(a.job.ID)
			a.RenewUntil(a.worker, func() bool { return a.ctx.Err() != nil }, "the worker knows")
			return answer(context.Cause(a.ctx))
		})
		require.Equal(t, "released", attrs(r.only("process " + name).Attributes)["messaging.rebase.outcome"], name)
	}
}

// runOne runs a new job of the task once, and returns it when its span and its worker have ended.
func (r *rig) runOne(db *harness.Rig, task string, h func(attempt) error) *rebase.Job {
	id := db.Enqueue(task, nil)
	ended := make(chan struct{})
	outermost := func(next rebase.Handler) rebase.Handler {
		return func(ctx context.Context, job *rebase.Job) error {
			defer close(ended)
			return next(ctx, job)
		}
	}
	w := db.Worker(&rebase.WorkerOptions{PollOnly: true, Middleware: []rebase.Middleware{outermost, r.tel.Middleware}})
	w.Register(task, func(ctx context.Context, job *rebase.Job) error {
		a := attempt{db, ctx, job, w}
		a.dispatcher().Stop() // no second run begins
		return h(a)
	}, nil)
	running := db.Start(w)
	await(r.t, ended)
	require.NoError(r.t, running.Stop())
	return r.job(id)
}
