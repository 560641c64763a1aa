package claimer_test

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/internal/test/stepper"
)

// A worker whose slots are all taken waits for room, and receives no notifications meanwhile.
// However a slot becomes free, the next job begins immediately; with two tasks none of them is
// at a limit of its own.

// hangs returns a worker with two slots. Its handlers hang until their contexts end if the job's Meta
// contains "hang".
func hangs(r *harness.Rig, opts rebase.WorkerOptions) (w *rebase.Worker, began chan int64) {
	opts.Concurrency = 2
	opts.PollInterval = harness.NoPolls
	w, began = r.Worker(&opts), make(chan int64, 10)
	h := func(ctx context.Context, job *rebase.Job) error {
		began <- job.ID
		if job.Meta["hang"] != "" {
			<-ctx.Done()
		}
		return ctx.Err()
	}
	w.Register("a", h, nil)
	w.Register("b", h, nil)
	return w, began
}

func TestHoweverASlotComesFreeTheNextJobBegins(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	hang := &rebase.EnqueueOptions{MaxAttempts: 1, Meta: map[string]string{"hang": "yes"}}
	for name, free := range map[string]func(r *harness.Rig, w *rebase.Worker, id int64){
		"timed out for good": func(_ *harness.Rig, w *rebase.Worker, _ int64) { harness.TimeOut(w) },
		"cancelled": func(r *harness.Rig, _ *rebase.Worker, id int64) {
			require.NoError(r.T, r.Elsewhere(rebase.Gated).Cancel(r.T.Context(), id, ""))
		},
		"lease lost": func(r *harness.Rig, w *rebase.Worker, id int64) {
			r.Exec(`delete from rebase.jobs where id = $1`, id)
			stepper.Of(w).RenewNow()
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := harness.NewRig(t)
			ids := []int64{r.Enqueue("a", hang), r.Enqueue("b", hang)}
			w, began := hangs(r, rebase.WorkerOptions{})
			r.Start(w)
			require.ElementsMatch(t, ids, []int64{harness.Await(t, began), harness.Await(t, began)})
			in := stepper.Of(w)
			r.Until(func() bool { return in.Listening() && !in.Locked() && in.AwaitsRoom() }, "the worker waits for room")
			next := harness.One(t)(r.Elsewhere(rebase.Gated).Enqueue(t.Context(), "a", nil, nil))
			free(r, w, ids[0])
			require.Equal(t, next, harness.AwaitWithoutHeartbeats(r, began))
		})
	}
}

// So does RunOnce end when its last jobs have timed out for good.
func TestRunOnceEndsAfterTimeouts(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	hang := &rebase.EnqueueOptions{MaxAttempts: 1, Meta: map[string]string{"hang": "yes"}}
	r.Enqueue("a", hang)
	r.Enqueue("b", hang)
	w, _ := hangs(r, rebase.WorkerOptions{Timeout: time.Second})
	ctx, cancel := context.WithTimeout(t.Context(), harness.Patience)
	defer cancel()
	n, err := w.RunOnce(ctx)
	require.NoError(t, err)
	require.NoError(t, ctx.Err())
	require.Equal(t, 2, n)
}

// A job that another process cancels while its result is on the way is reported as cancelled,
// not as a lost lease.
func TestACancelThatOvertakesTheResultIsToldAsCancelled(t *testing.T) {
	t.Parallel()
	var cancelled, lost atomic.Int64
	r := harness.Observed(t, func(e rebase.Event) {
		switch e.Kind {
		case rebase.EventCancelled:
			cancelled.Add(1)
		case rebase.EventLeaseLost:
			lost.Add(1)
		}
	})
	id := r.Enqueue("x", nil)
	r.Handle("x", &rebase.WorkerOptions{PollOnly: true}, func(ctx context.Context, job *rebase.Job) error {
		return r.Elsewhere(rebase.Never).Cancel(ctx, job.ID, "not wanted")
	})
	r.Until(func() bool { return cancelled.Load()+lost.Load() > 0 }, "an event reports it")
	require.Equal(t, rebase.StatusCancelled, r.Job(id).Status)
	require.EqualValues(t, 1, cancelled.Load())
	require.Empty(t, r.Log.Matching("lease lost"))
}
