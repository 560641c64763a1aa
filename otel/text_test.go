package rebaseotel_test

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/trace"

	"github.com/rebasejobs/rebase"
	rebaseotel "github.com/rebasejobs/rebase/otel"
)

// An oddError calls act in one of its methods.
type oddError struct {
	method string
	act    func()
}

func (e *oddError) in(method string) {
	if e.method == method {
		e.act()
	}
}

func (e *oddError) Error() string     { e.in("Error"); return "odd" }
func (e *oddError) Unwrap() error     { e.in("Unwrap"); return nil }
func (e *oddError) Is(error) bool     { e.in("Is"); return false }
func (e *oddError) As(any) bool       { e.in("As"); return false }
func (e *oddError) ErrorType() string { e.in("ErrorType"); return strings.Repeat("\xff", 1000) }

func TestASpanHasTheStoredErrorAndDoesNotChangeIt(t *testing.T) {
	t.Parallel()
	errs := map[string]error{
		"long":        errors.New(strings.Repeat("u", 100_000)),
		"not UTF-8":   errors.New("a\xff\x00b"),
		"empty":       errors.New(""),
		"nil pointer": (*oddError)(nil),
		"nil PgError": (*pgconn.PgError)(nil),
		"nil snooze":  (*rebase.SnoozeError)(nil),
	}
	for _, method := range []string{"Error", "Unwrap", "Is", "As", "ErrorType"} {
		errs[method+" panics"] = &oddError{method, func() { panic("boom") }}
		errs[method+" exits"] = &oddError{method, runtime.Goexit}
	}
	r := newRig(t, rebaseotel.Options{})
	for name, err := range errs {
		t.Run(name, func(t *testing.T) {
			item := rebase.Item{Task: name, Options: &rebase.EnqueueOptions{MaxAttempts: 1}}
			plain := r.enqueue(item).ID
			w := rebase.NewWorker(r.q, nil)
			w.Register(name, returns(err), nil)
			_, runErr := w.RunOnce(t.Context())
			require.NoError(t, runErr)
			traced := r.enqueue(item).ID
			r.once(name, rebase.WorkerOptions{}, returns(err))

			want, got := r.job(plain), r.job(traced)
			require.Equal(t, want.Status, got.Status)
			require.Equal(t, want.LastError, got.LastError)
			span := r.only("process " + name)
			require.Equal(t, "failed", attrs(span.Attributes)["messaging.rebase.outcome"])
			require.Equal(t, want.LastError, attrs(span.Events[0].Attributes)["exception.message"])
			for _, text := range []string{span.Status.Description, fmt.Sprint(attrs(span.Attributes)["error.type"])} {
				require.True(t, utf8.ValidString(text))
				require.LessOrEqual(t, utf8.RuneCountInString(text), 500)
			}
		})
	}
}

// A batch of 512 spans must fit into gRPC's 4 MiB.
func TestALongErrorHasTheSameLimitInEachScript(t *testing.T) {
	t.Parallel()
	r := newRig(t, rebaseotel.Options{})
	for _, letter := range []string{"u", "ü", "語", "🙂"} {
		id := r.enqueue(rebase.Item{Task: letter, Options: &rebase.EnqueueOptions{MaxAttempts: 1}}).ID
		r.once(letter, rebase.WorkerOptions{}, returns(errors.New(strings.Repeat(letter, 100_000))))
		span := r.only("process " + letter)
		message := fmt.Sprint(attrs(span.Events[0].Attributes)["exception.message"])
		require.InDelta(t, 4000, len(message), utf8.UTFMax)
		require.InDelta(t, 500, len(span.Status.Description), utf8.UTFMax)
		require.True(t, utf8.ValidString(message))
		require.True(t, strings.HasSuffix(r.job(id).LastError, message), "it has the letters and the mark of the stored text")
	}
}

func TestTheSpansOfStepsPanicsAndRejectedJobsCanBeExported(t *testing.T) {
	t.Parallel()
	r := newRig(t, rebaseotel.Options{})
	huge := strings.Repeat("\xff", 100_000)
	_, err := r.tel.Enqueue(t.Context(), r.q, rebase.Item{Task: huge, Options: &rebase.EnqueueOptions{Lane: huge}})
	require.Error(t, err)
	r.enqueue(rebase.Item{Task: "order", Options: &rebase.EnqueueOptions{MaxAttempts: 1}})
	r.once("order", rebase.WorkerOptions{}, func(ctx context.Context, job *rebase.Job) error {
		for i, err := range []error{errors.New(huge), (*oddError)(nil)} {
			var step sync.WaitGroup // the handler's goroutine can begin no step after an error
			step.Go(func() {
				_, _ = rebase.Step(ctx, job, fmt.Sprint(i), func(context.Context) (int, error) { return 0, err })
			})
			step.Wait()
		}
		panic(huge)
	})
	require.Len(t, r.named("step"), 2)
	require.Len(t, r.named("process order"), 1)
	for _, span := range r.spans.GetSpans() {
		var all strings.Builder
		fmt.Fprint(&all, span.Name, span.Status.Description, attrs(span.Attributes))
		for _, event := range span.Events {
			fmt.Fprint(&all, attrs(event.Attributes))
		}
		require.True(t, utf8.ValidString(all.String()))
		require.Less(t, all.Len(), 8000)
	}
}

func TestAValueThatCannotBeDecodedIsInNoErrorAndNoSpan(t *testing.T) {
	t.Parallel()
	r := newRig(t, rebaseotel.Options{})
	type person struct{ Born time.Time }
	value := map[string]string{"Born": "1971-02-03"}
	var seen []error
	keep := func(next rebase.Handler) rebase.Handler {
		return func(ctx context.Context, job *rebase.Job) error {
			seen = append(seen, next(ctx, job))
			return seen[len(seen)-1]
		}
	}
	w := rebase.NewWorker(r.q, &rebase.WorkerOptions{Middleware: []rebase.Middleware{r.tel.Middleware, keep}})
	rebase.Handle(w, "payload", func(context.Context, *rebase.Job, person) error { return nil }, nil)
	w.Register("checkpoint", func(ctx context.Context, job *rebase.Job) error {
		return errors.Join(job.Save(ctx, value), job.Saved(new(person)))
	}, nil)
	for i, task := range []string{"payload", "checkpoint"} {
		id := r.enqueue(rebase.Item{Task: task, Payload: value, Options: &rebase.EnqueueOptions{MaxAttempts: 1}}).ID
		_, err := w.RunOnce(t.Context())
		require.NoError(t, err)
		require.ErrorAs(t, seen[i], new(*time.ParseError))
		stored := r.job(id).LastError
		require.Contains(t, stored, "the field Born of type time.Time")
		span := r.only("process " + task)
		require.NotContains(t, fmt.Sprint(stored, span.Status, attrs(span.Events[0].Attributes), attrs(span.Attributes)), "1971-02")
	}
}

// An errorTracker wraps a provider, and collects the errors that its spans record.
type errorTracker struct {
	trace.TracerProvider
	errs []error
}

type trackedTracer struct {
	trace.Tracer
	tracker *errorTracker
}

type trackedSpan struct {
	trace.Span
	tracker *errorTracker
}

func (p *errorTracker) Tracer(name string, opts ...trace.TracerOption) trace.Tracer {
	return trackedTracer{p.TracerProvider.Tracer(name, opts...), p}
}

func (t trackedTracer) Start(ctx context.Context, name string, opts ...trace.SpanStartOption) (context.Context, trace.Span) {
	ctx, span := t.Tracer.Start(ctx, name, opts...)
	return ctx, trackedSpan{span, t.tracker}
}

func (s trackedSpan) RecordError(err error, _ ...trace.EventOption) {
	s.tracker.errs = append(s.tracker.errs, err)
}

func TestAWrapperOfRecordErrorReceivesTheHandlersError(t *testing.T) {
	t.Parallel()
	for _, sampler := range []sdktrace.Sampler{sdktrace.AlwaysSample(), sdktrace.NeverSample()} {
		r := newRig(t, rebaseotel.Options{})
		tracker := &errorTracker{TracerProvider: sdktrace.NewTracerProvider(sdktrace.WithSampler(sampler))}
		r.tel = rebaseotel.New(&rebaseotel.Options{TracerProvider: tracker})
		r.enqueue(rebase.Item{Task: "t", Options: &rebase.EnqueueOptions{MaxAttempts: 1}})
		declined := errors.New("declined")
		r.once("t", rebase.WorkerOptions{}, returns(declined))
		require.Equal(t, []error{declined}, tracker.errs, sampler.Description())
	}
}

func TestAWrapperOfRecordErrorReceivesTheErrorsOfPermanentAndRetryAfter(t *testing.T) {
	t.Parallel()
	r := newRig(t, rebaseotel.Options{})
	for _, err := range []error{rebase.Permanent(errBoom), rebase.RetryAfter(time.Hour, errBoom)} {
		tracker := &errorTracker{TracerProvider: sdktrace.NewTracerProvider()}
		r.tel = rebaseotel.New(&rebaseotel.Options{TracerProvider: tracker})
		r.enqueue(rebase.Item{Task: "t", Options: &rebase.EnqueueOptions{MaxAttempts: 1}})
		r.once("t", rebase.WorkerOptions{}, returns(err))
		require.Len(t, tracker.errs, 1)
		require.ErrorIs(t, tracker.errs[0], err)
		require.EqualError(t, tracker.errs[0], errBoom.Error())
	}
}
