package journal_test

// A signal that the handler cannot decode stops its job, until newer code decodes it or an operator drops it.

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"regexp"
	"strconv"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgtype"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func (r *rig) sendJSON(values ...string) {
	r.T.Helper()
	for _, value := range values {
		require.NoError(r.T, rebase.Signal[json.RawMessage](approved).Send(r.T.Context(), r.Q, r.id, json.RawMessage(value)))
	}
}

// stopsAtSignal runs the job, requires a stop, and returns the edit that its error names.
func (r *rig) stopsAtSignal(h rebase.Handler, seen ...any) rebase.Edit {
	r.T.Helper()
	job := r.run(h, pending, seen...)
	require.Equal(r.T, rebase.ReasonStopped, r.Explain(r.id).Reason, job.LastError)
	require.Zero(r.T, job.Attempts)
	return dropOf(r.T, job)
}

// dropOf returns the edit that the error of a job names.
func dropOf(t testing.TB, job *rebase.Job) rebase.Edit {
	command := regexp.MustCompile(fmt.Sprintf(`rebase edit %d --drop-signal (\d+)`, job.ID)).FindStringSubmatch(job.LastError)
	require.NotNil(t, command, job.LastError)
	id, err := strconv.ParseInt(command[1], 10, 64)
	require.NoError(t, err)
	return rebase.Edit{DropSignal: id}
}

// A receiver waits for the next signal.
type receiver[T any] func(context.Context, *rebase.Job) (T, error)

func receivers[T any]() map[string]receiver[T] {
	signal := rebase.Signal[T](approved)
	return map[string]receiver[T]{
		"Await": func(ctx context.Context, job *rebase.Job) (T, error) {
			v, _, err := signal.Await(ctx, job, time.Hour)
			return v, err
		},
		"Select": func(ctx context.Context, job *rebase.Job) (v T, err error) {
			_, err = job.Select(ctx, "next", time.Hour, signal.Into(&v))
			return v, err
		},
	}
}

// notesSignals returns a handler that never ends, and notes each signal once.
func notesSignals[T any](r *rig, receive receiver[T]) rebase.Handler {
	return func(ctx context.Context, job *rebase.Job) error {
		for i := 0; ; i++ {
			v, err := receive(ctx, job)
			if err != nil {
				return err
			}
			if _, err := rebase.Step(ctx, job, fmt.Sprint("apply ", i), func(context.Context) (int, error) { r.note(v); return i, nil }); err != nil {
				return err
			}
		}
	}
}

func TestNewerCodeReceivesTheSignalAtWhichAJobHasStopped(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	for name, receive := range receivers[int]() {
		t.Run(name, func(t *testing.T) {
			r := newRig(t)
			r.sendJSON(`"yes"`)
			drop := r.stopsAtSignal(notesSignals(r, receive))
			r.runNow()
			require.Equal(t, drop, r.stopsAtSignal(notesSignals(r, receive)), "the command stays valid")
			r.runNow()
			r.run(notesSignals(r, receivers[any]()[name]), pending, "yes")

			err := r.Q.Edit(t.Context(), r.id, drop)
			require.Equal(t, "signal", field(err), "the job has acted on the signal")
			require.ErrorContains(t, err, `has stored the steps ["apply 0"`)
			r.runNow()
			require.NotContains(t, r.run(notesSignals(r, receive), pending).LastError, "--drop-signal")
			require.Equal(t, rebase.ReasonStopped, r.Explain(r.id).Reason)
		})
	}
}

func TestAnOperatorDropsOnlyTheSignalThatTheErrorNames(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	for name, receive := range receivers[int]() {
		t.Run(name, func(t *testing.T) {
			r := newRig(t)
			operator := rebase.New(harness.PoolAs(t, r.Pool, "operator"), nil)
			h := notesSignals(r, receive)
			r.sendJSON(`1`, `2`, `"bad"`, `"bad"`, `3`)
			first := r.stopsAtSignal(h, 1, 2)
			r.send(4)
			require.NoError(t, operator.Edit(t.Context(), r.id, first))
			require.Equal(t, "signal", field(operator.Edit(t.Context(), r.id, first)))

			next := r.stopsAtSignal(h)
			first.Payload = 7
			require.Equal(t, "signal", field(operator.Edit(t.Context(), r.id, first)), "the wait has another signal with the same value")
			require.NotEqual(t, "7", string(r.Job(r.id).Payload))
			require.Zero(t, r.rows("rebase.steps where skippable"))
			require.Equal(t, "signal", field(operator.Edit(t.Context(), r.id, rebase.Edit{DropSignal: next.DropSignal, ForgetSteps: []string{"apply 0"}})))

			require.NoError(t, operator.Edit(t.Context(), r.id, next))
			r.run(h, pending, 3, 4)
			r.send(5)
			r.run(h, pending, 5)
		})
	}
}

func TestAWaitKeepsItsDeadlineWhenItsSignalIsDropped(t *testing.T) {
	pgtest.InCheck(t)
	r := newRig(t)
	r.run(r.flow, pending, "ask")
	deadline := r.Explain(r.id).Awaits.Deadline
	r.sendJSON(`"yes"`)
	require.NoError(t, r.Q.Edit(t.Context(), r.id, r.stopsAtSignal(r.flow)))
	r.run(r.flow, pending)
	require.Equal(t, deadline, r.Explain(r.id).Awaits.Deadline)
	r.send(7)
	r.run(r.flow, succeeded, 7, "ship")
}

func TestAnOperatorDropsTheSignalOfADeadLetter(t *testing.T) {
	pgtest.InCheck(t)
	r := newRig(t)
	r.sendJSON(`"yes"`)
	drop := r.stopsAtSignal(r.await)
	r.runNow()
	r.run(answering(rebase.Permanent(harness.ErrBoom)), failed)
	require.NoError(t, r.Q.Edit(t.Context(), r.id, drop))
	require.Equal(t, 1, r.Count(`history -> -1 ->> 'error' = 'dropped a signal'`))
	r.retry()
	r.send(7)
	r.run(r.await, succeeded, 7)
}

func TestARunningOrCancelledJobKeepsTheSignalThatAnEditTriesToDrop(t *testing.T) {
	pgtest.InCheck(t)
	r := newRig(t)
	r.sendJSON(`"yes"`)
	drop := r.stopsAtSignal(r.await)
	refusedAs := func() rebase.Status {
		refusal, _ := errors.AsType[*rebase.StateError](r.Q.Edit(t.Context(), r.id, drop))
		return cmp.Or(refusal, new(rebase.StateError)).Status
	}
	r.runNow()
	require.Equal(t, drop, r.stopsAtSignal(func(ctx context.Context, job *rebase.Job) error {
		r.note(refusedAs())
		return r.await(ctx, job)
	}, rebase.StatusRunning))

	require.NoError(t, r.Q.Cancel(t.Context(), r.id, ""))
	require.Equal(t, rebase.StatusCancelled, refusedAs())
	r.retry()
	require.Equal(t, drop, r.stopsAtSignal(r.await))
}

func TestAJobStopsAlthoughItsHandlerIgnoresAnUndecodableSignal(t *testing.T) {
	r := newRig(t)
	r.sendJSON(`"yes"`)
	r.stopsAtSignal(func(ctx context.Context, job *rebase.Job) error {
		_ = r.await(ctx, job)
		_ = r.step(ctx, job, "ship")
		return nil
	})
}

func TestTheErrorOfAnUndecodableSignalDoesNotContainItsValue(t *testing.T) {
	pgtest.InCheck(t)
	r := newRig(t)
	type secret struct {
		N  int
		At time.Time
	}
	for _, value := range []string{`{"N": 4711.5}`, `{"At": "4711.5"}`} {
		r.sendJSON(value)
		drop := r.stopsAtSignal(notesSignals(r, receivers[secret]()["Await"]))
		require.NotContains(t, r.Job(r.id).LastError, "4711.5")
		require.NoError(t, r.Q.Edit(t.Context(), r.id, drop))
	}
}

// sendNothing sends a signal without a value.
func (r *rig) sendNothing() { r.Exec(`select rebase.signal($1, $2)`, r.id, string(approved)) }

// receiving returns handlers that note the value of one signal, by the name of their call.
func receiving[T any]() map[string]func(*rig) rebase.Handler {
	all := map[string]func(*rig) rebase.Handler{}
	for call, receive := range receivers[T]() {
		all[call+" "+reflect.TypeFor[T]().String()] = func(r *rig) rebase.Handler {
			return func(ctx context.Context, job *rebase.Job) error {
				_, err := receive(ctx, job)
				if err == nil {
					r.note("received")
				}
				return err
			}
		}
	}
	return all
}

func TestASignalWithoutAValueStopsAJobThatNeedsOne(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	for _, all := range []map[string]func(*rig) rebase.Handler{receiving[bool](), receiving[string](), receiving[fieldA](), receiving[time.Time]()} {
		for name, handler := range all {
			t.Run(name, func(t *testing.T) {
				r := newRig(t)
				r.sendNothing()
				drop := r.stopsAtSignal(handler(r))
				require.Contains(t, r.Job(r.id).LastError, "it has no value, but the handler needs a ")
				r.runNow()
				require.Equal(t, drop, r.stopsAtSignal(handler(r)), "the stored signal is still missing its value")
				require.NoError(t, r.Q.Edit(t.Context(), r.id, drop))
				r.run(handler(r), pending)
				require.NotNil(t, r.Explain(r.id).Awaits)
			})
		}
	}
}

// An optional records that it was decoded, also from null.
type optional struct{ Set bool }

func (o *optional) UnmarshalJSON([]byte) error { o.Set = true; return nil }

func TestATypeWithoutDataOrWithANullReceivesASignalWithoutAValue(t *testing.T) {
	pgtest.InRaceCheck(t)
	t.Parallel()
	for _, all := range []map[string]func(*rig) rebase.Handler{
		receiving[struct{}](), receiving[any](), receiving[*bool](), receiving[[]int](), receiving[map[string]int](),
		receiving[json.RawMessage](), receiving[pgtype.Bool](), receiving[optional](),
	} {
		for name, handler := range all {
			t.Run(name, func(t *testing.T) {
				r := newRig(t)
				r.sendNothing()
				r.run(handler(r), succeeded, "received")
			})
		}
	}
}

func TestASleepAndASelectWithoutIntoNeedNoValue(t *testing.T) {
	r := newRig(t)
	r.sendNothing()
	r.sendNothing()
	r.run(inOrder(sleeping(string(approved)), func(ctx context.Context, job *rebase.Job) error {
		return second(job.Select(ctx, "next", time.Hour, approved))
	}), succeeded)
}

func TestAJobThatHasContinuedAfterASignalWithoutAValueKeepsItsZeroValue(t *testing.T) {
	pgtest.InRaceCheck(t)
	t.Parallel()
	for call, receive := range receivers[bool]() {
		for _, next := range []string{"step", "wait", "unknown"} {
			t.Run(call+" "+next, func(t *testing.T) {
				r := newRig(t)
				then := map[string]rebase.Handler{"step": r.stepping("reject"), "wait": sleeping("pause"), "unknown": answering(nil)}[next]
				r.sendNothing()
				r.Once(task, &rebase.WorkerOptions{Backoff: harness.At(time.Hour)}, func(ctx context.Context, job *rebase.Job) error {
					return errors.Join(second(receivers[any]()[call](ctx, job)), then(ctx, job), harness.ErrBoom)
				})
				if next == "unknown" {
					r.Exec(`update rebase.steps set received = null`)
				}
				r.seen = nil
				r.continues(func(ctx context.Context, job *rebase.Job) error {
					v, err := receive(ctx, job)
					r.note(v, err)
					return nil
				}, false, nil)
			})
		}
	}
}
