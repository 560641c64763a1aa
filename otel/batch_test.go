package rebaseotel_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/trace"

	"github.com/rebasejobs/rebase"
	rebaseotel "github.com/rebasejobs/rebase/otel"
)

// onceInBatch runs three jobs in one call.
func (r *rig) onceInBatch(f func(context.Context, rebase.Batch[int]) error) {
	const index rebase.Task[int] = "index"
	for n := range 3 {
		r.enqueue(index.Item(n, nil))
	}
	w := rebase.NewWorker(r.q, &rebase.WorkerOptions{
		Middleware: []rebase.Middleware{r.tel.Middleware}, Backoff: func(int) time.Duration { return time.Hour },
	})
	index.HandleBatch(w, f, nil)
	_, err := w.RunOnce(r.t.Context())
	require.NoError(r.t, err)
}

func TestOneSpanDescribesTheCallOfABatchAndLinksToItsJobs(t *testing.T) {
	t.Parallel()
	r := newRig(t, rebaseotel.Options{Parent: true})
	r.onceInBatch(func(ctx context.Context, b rebase.Batch[int]) error {
		_, span := r.tracer.Start(ctx, "request")
		span.End()
		b[0].Err = errBoom
		return nil
	})
	call := r.only("batch index")
	require.False(t, call.Parent.IsValid())
	require.Equal(t, codes.Unset, call.Status.Code)
	require.EqualValues(t, 3, attrs(call.Attributes)["messaging.batch.message_count"])
	require.Equal(t, call.SpanContext.SpanID(), r.only("request").Parent.SpanID())
	var jobs []trace.SpanID
	var outcomes []any
	for _, job := range r.named("process index") {
		jobs = append(jobs, job.SpanContext.SpanID())
		outcomes = append(outcomes, attrs(job.Attributes)["messaging.rebase.outcome"])
		require.Contains(t, links(job), call.SpanContext.SpanID())
	}
	require.ElementsMatch(t, jobs, links(call))
	require.ElementsMatch(t, []any{"failed", "succeeded", "succeeded"}, outcomes)
}

func TestTheSpansOfAFailedBatchHaveWhatTheWorkerRecords(t *testing.T) {
	t.Parallel()
	for errorType, fail := range map[string]func() error{
		"*errors.errorString": func() error { return rebase.Permanent(errBoom) },
		"panic":               func() error { panic("boom") },
		"":                    func() error { return rebase.ErrCancelled }, // it cancels none of several jobs
	} {
		r := newRig(t, rebaseotel.Options{})
		r.onceInBatch(func(context.Context, rebase.Batch[int]) error { return fail() })
		if errorType != "" {
			require.Equal(t, errorType, attrs(r.only("batch index").Attributes)["error.type"])
		}
		require.Len(t, r.named("process index"), 3)
		for _, job := range r.named("process index") {
			require.Equal(t, "failed", attrs(job.Attributes)["messaging.rebase.outcome"])
		}
	}
}
