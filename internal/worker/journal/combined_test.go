package journal_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// fanOut enqueues two children, and waits for them.
func (r *rig) fanOut(ctx context.Context, job *rebase.Job, name string) error {
	_, err := rebase.StepTx(ctx, job, name, func(ctx context.Context, tx pgx.Tx) ([]rebase.Enqueued, error) {
		child := rebase.Item{Task: "child", Options: &rebase.EnqueueOptions{Parent: job.ID}}
		return r.Q.EnqueueManyTx(ctx, tx, []rebase.Item{child, child})
	})
	return errors.Join(err, job.AwaitChildren(ctx))
}

func TestAHandlerFansOutTwiceWithoutAPoll(t *testing.T) {
	pgtest.InCheck(t)
	r := newRig(t)
	r.settled(start(r.Rig, func(ctx context.Context, job *rebase.Job) error {
		if err := errors.Join(r.fanOut(ctx, job, "first"), r.fanOut(ctx, job, "second")); err != nil {
			return err
		}
		n, err := r.Q.Count(ctx, rebase.Filter{Parent: job.ID})
		return errors.Join(err, job.SetResult(n[failed]))
	}))
	x := r.Explain(r.id)
	require.Equal(t, rebase.ReasonChildren, x.Reason)
	require.Contains(t, x.String(), `waits until its children have ended; 2 children left; its last step was "first"`)
	r.Another(nil).Handle("child", nil, func(context.Context, *rebase.Job) error { return rebase.Permanent(nil) })
	require.JSONEq(t, "4", string(succeedsSoon(r.Rig, r.id).Result))
}

func TestCancellingTheLastChildEndsAwaitChildrenWithoutAPoll(t *testing.T) {
	pgtest.InCheck(t)
	r := newRig(t)
	r.settled(start(r.Rig, func(ctx context.Context, job *rebase.Job) error { return r.fanOut(ctx, job, "parts") }))
	require.NoError(t, second(r.Elsewhere(rebase.Gated).CancelAll(t.Context(), rebase.Filter{Task: "child"}, "")))
	succeedsSoon(r.Rig, r.id)
}

func TestRunOnceRunsAJobItsChildrenAndItsRest(t *testing.T) {
	pgtest.InCheck(t)
	r := newRig(t)
	r.Drain(map[string]rebase.Handler{
		task:    func(ctx context.Context, job *rebase.Job) error { return r.fanOut(ctx, job, "parts") },
		"child": harness.Succeed,
	})
	require.Equal(t, 3, r.Count(`status = 'succeeded'`))
}

func TestAWaitingJobHoldsBackItsSequenceItsParentAndTheJobsAfterIt(t *testing.T) {
	for _, how := range []string{"Sequence", "Children", "After"} {
		t.Run(how, func(t *testing.T) {
			pgtest.InCheckExcept(t, "Sequence")
			t.Parallel()
			r := &rig{Rig: harness.NewRig(t)}
			var next int64
			switch how {
			case "Sequence":
				opts := &rebase.EnqueueOptions{Sequence: "s"}
				r.id, next = r.Enqueue(task, opts), r.Enqueue("next", opts)
			case "Children":
				next = r.Enqueue("next", &rebase.EnqueueOptions{Children: []rebase.Item{{Task: task}}})
				r.id = r.Listed(rebase.Filter{Parent: next})[0]
			case "After":
				r.id = r.Enqueue(task, nil)
				next = r.Enqueue("next", &rebase.EnqueueOptions{After: []int64{r.id}})
			}
			require.NoError(t, approved.Send(t.Context(), r.Q, next, 1), "it does not start a parked job")
			r.run(r.flow, pending, "ask")
			r.runNow()
			r.run(r.flow, pending)
			require.Equal(t, rebase.ReasonSignal, r.Explain(r.id).Reason)
			require.True(t, r.Job(next).Parked())
			r.send(1)
			r.run(r.flow, succeeded, 1, "ship")
			require.False(t, r.Job(next).Parked())
		})
	}
}

func TestASignalDoesNotShortenTheBackoffOfAnEarlierWait(t *testing.T) {
	pgtest.InCheck(t)
	r := newRig(t)
	h := func(ctx context.Context, job *rebase.Job) error {
		if err := r.await(ctx, job); err != nil {
			return err
		}
		return harness.ErrBoom
	}
	r.run(h, pending)
	r.expire()
	r.run(h, pending, "timeout")
	r.send(1)
	r.run(h, pending)
	require.Equal(t, rebase.ReasonRetry, r.Explain(r.id).Reason)
}

func TestSignalsFromManySendersReachJobsOnTwoWorkersInOrder(t *testing.T) {
	pgtest.InRaceCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	r.Effects()
	const jobs, signals = 4, 5
	ids := r.EnqueueMany(task, jobs, nil)
	for range 2 {
		start(r.Another(nil), func(ctx context.Context, job *rebase.Job) error {
			for i := range signals {
				v, _, err := approved.Await(ctx, job, 0)
				if err != nil {
					return err
				}
				if err := effect(ctx, job, fmt.Sprint(v), nil); err != nil || v != i {
					return rebase.Permanent(err)
				}
			}
			return nil
		})
	}
	errs := make(chan error, jobs)
	for _, id := range ids {
		go func() {
			var err error
			for i := range signals {
				harness.Pause(10 * time.Millisecond)
				err = errors.Join(err, approved.Send(t.Context(), r.Q, id, i))
			}
			errs <- err
		}()
	}
	for range ids {
		require.NoError(t, harness.Await(t, errs))
	}
	for _, id := range ids {
		succeedsSoon(r, id)
	}
	require.Equal(t, jobs*signals, harness.Ask[int](r, `select count(*) from effects`))
}

func TestExplainListsStepsWaitsAndSignals(t *testing.T) {
	pgtest.InCheck(t)
	r := newRig(t)
	h := func(ctx context.Context, job *rebase.Job) error {
		return errors.Join(
			second(rebase.Step(ctx, job, "large", returning(strings.Repeat("x", 2000)))),
			job.Sleep(ctx, "nap", 0), job.AwaitChildren(ctx), third(approved.Await(ctx, job, 0)), third(approved.Await(ctx, job, -1)),
			r.flow(ctx, job))
	}
	r.send(7)
	r.run(h, pending, "ask")
	require.NoError(t, rebase.Signal[string]("other").Send(t.Context(), r.Q, r.id, "x"))
	x := r.Explain(r.id)
	var lines []string
	for _, e := range append(x.Steps[:len(x.Steps):len(x.Steps)], x.Signals...) {
		require.WithinDuration(t, x.At, e.At, 10*time.Minute)
		lines = append(lines, fmt.Sprintf("%s %q %s %d %s %t", e.Kind, e.Name, e.State, e.Size, []byte(e.Value), !e.Deadline.IsZero()))
	}
	require.Equal(t, []string{
		`step "large" done 2002  false`,
		`sleep "nap" done 0  true`,
		`children "" done 0  false`,
		`await "approved" received 1 7 false`,
		`await "approved" timed_out 0  true`,
		`step "ask" done 1 1 false`,
		`await "approved" open 0  true`,
		`signal "other" open 3 "x" false`,
	}, lines)
	require.Same(t, &x.Steps[6], x.Awaits)
	require.Equal(t, time.Hour, x.Awaits.Deadline.Sub(x.Awaits.At))
	require.Regexp(t, `^job \d+ \(order\) waits for "approved", at most (1h|5\dm)\w* more; its last step was "ask"$`, x.String())

	r.send(8)
	require.Contains(t, r.Explain(r.id).String(), `has the signal "approved", but no worker has made it due`)
	require.NoError(t, r.Q.Cancel(t.Context(), r.id, ""))
	require.Nil(t, r.Explain(r.id).Awaits)
}
