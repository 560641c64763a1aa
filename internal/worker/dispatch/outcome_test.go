package dispatch_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"net"
	"runtime"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/internal/test/stepper"
)

// How an attempt can end, and what its row then contains: failure, panic, Permanent,
// RetryAfter, Snooze, ErrCancelled, infrastructure trouble; the backoff; the history.

// Whatever goes wrong in a handler is a failure of this job alone, with a text
// that helps.
func TestEveryWayToFailIsAFailureWithAReason(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	var nilMap map[string]int
	ways := map[string]struct {
		h    rebase.Handler
		want []string
	}{
		"error":    {func(context.Context, *rebase.Job) error { return harness.ErrBoom }, []string{"boom"}},
		"panic":    {func(context.Context, *rebase.Job) error { panic("odd value") }, []string{"odd value", "outcome_test.go"}},
		"panicnil": {func(context.Context, *rebase.Job) error { panic(nil) }, []string{"panic", "outcome_test.go"}},
		"goexit":   {func(context.Context, *rebase.Job) error { runtime.Goexit(); return nil }, []string{"Goexit", "outcome_test.go"}},
		"nilmap":   {func(context.Context, *rebase.Job) error { nilMap["a"] = 1; return nil }, []string{"nil map", "outcome_test.go"}},
		"empty":    {func(context.Context, *rebase.Job) error { return errors.New("") }, []string{"without a text"}},
		"angry":    {func(context.Context, *rebase.Job) error { return angryError{} }, []string{"panicked"}},
		"angrypan": {func(context.Context, *rebase.Job) error { panic(angryError{}) }, []string{"angryError"}},
		"wrapnil":  {func(context.Context, *rebase.Job) error { return rebase.Permanent(nil) }, []string{"permanent failure"}},
	}
	w := r.Worker(&rebase.WorkerOptions{Concurrency: 1})
	ids := map[string]int64{}
	for name, way := range ways {
		w.Register(name, way.h, nil)
		ids[name] = r.Enqueue(name, &rebase.EnqueueOptions{MaxAttempts: 2})
	}
	w.Register("fine", harness.Succeed, nil)
	r.EnqueueMany("fine", 20, nil)
	n, err := w.RunOnce(t.Context())
	require.NoError(t, err)
	require.Equal(t, 20+2*len(ways)-1, n, "each twice, but Permanent once")
	require.Equal(t, 20, r.Count("status = 'succeeded'"), "the slot goes on")
	for name, way := range ways {
		j := r.Job(ids[name])
		require.Equal(t, rebase.StatusFailed, j.Status, name)
		for _, want := range way.want {
			require.Contains(t, j.LastError, want, name)
		}
		require.Len(t, j.History, j.Runs, name)
		require.Len(t, r.Log.Matching("ERROR rebase: job failed for good", fmt.Sprintf("job_id=%d ", j.ID)), 1, "one Error line: %s", name)
	}
	require.Equal(t, len(ways), harness.Ask[int](r, "select count(*)::int from (select task, attempts, last_error, updated_at from rebase.jobs where status = 'failed' order by updated_at desc) d"))
}

type angryError struct{}

func (angryError) Error() string { panic("no text for you") }

// NUL, invalid UTF-8 and a megabyte in the text of an error are recorded, and
// the batch that they are in is unharmed.
func TestHostileErrorTextsAreStoredAndCut(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	texts := []string{"a\x00b", "a\xffb\xc3", strings.Repeat("x", 1<<20), strings.Repeat("ä€\x00\xff", 100_000), `\u0000 "quoted" \`}
	for i := range texts {
		r.Enqueue("bad", &rebase.EnqueueOptions{MaxAttempts: 1, Meta: map[string]string{"i": fmt.Sprint(i)}})
		r.Enqueue("bad", &rebase.EnqueueOptions{MaxAttempts: 1, Meta: map[string]string{"i": fmt.Sprint(i), "panic": "y"}})
	}
	good := r.Enqueue("bad", nil)
	r.Once("bad", nil, func(_ context.Context, job *rebase.Job) error {
		var i int
		if _, err := fmt.Sscan(job.Meta["i"], &i); err != nil {
			return nil
		}
		if job.Meta["panic"] != "" {
			panic(texts[i])
		}
		return errors.New(texts[i])
	})
	require.Equal(t, rebase.StatusSucceeded, r.Job(good).Status)
	require.Equal(t, 2*len(texts), r.Count("status = 'failed' and last_error is not null and char_length(last_error) between 1 and 4000"))
	require.Zero(t, r.Count("char_length(history -> 0 ->> 'error') > 500"))
	for j, err := range failed(r) {
		require.NoError(t, err)
		require.True(t, utf8.ValidString(j.LastError))
	}
	require.Equal(t, 2, r.Count(`last_error like '%a␀b%'`), "the truth is kept")
}

// failed are the dead letters.
func failed(r *harness.Rig) func(func(*rebase.Job, error) bool) {
	ids := harness.Ask[[]int64](r, "select coalesce(array_agg(id), '{}') from rebase.jobs where status = 'failed'")
	return func(yield func(*rebase.Job, error) bool) {
		for _, id := range ids {
			j, err := r.Q.Job(r.T.Context(), id)
			if !yield(j, err) {
				return
			}
		}
	}
}

// A payload that doesn't decode is an ordinary failure, then a dead letter.
func TestAPayloadThatDoesNotDecodeFailsLikeAnythingElse(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	done, err := r.Q.Enqueue(t.Context(), "typed", "text", &rebase.EnqueueOptions{MaxAttempts: 2})
	require.NoError(t, err)
	w := r.Worker(nil)
	rebase.Handle(w, "typed", func(context.Context, *rebase.Job, int) error { return nil }, nil)
	n, err := w.RunOnce(t.Context())
	require.NoError(t, err)
	require.Equal(t, 2, n)
	j := r.Job(done.ID)
	require.Equal(t, rebase.StatusFailed, j.Status)
	require.Contains(t, j.LastError, `decode payload of task "typed"`)
}

// failOneAttempt claims a job of the task "x" and records a failure. RunOnce would also run the retry if the machine is slow.
func failOneAttempt(t *testing.T, r *harness.Rig, backoff rebase.Backoff) {
	t.Helper()
	w := r.Worker(&rebase.WorkerOptions{Backoff: backoff})
	w.Register("x", harness.Succeed, nil)
	s := stepper.NewStepper(t.Context(), w)
	defer s.Close()
	holds, err := s.Claim("x", 1, false, false)
	require.NoError(t, err)
	require.Len(t, holds, 1)
	s.Begin(holds[0])
	s.Finish(holds[0], harness.ErrBoom)
	require.NoError(t, s.Record())
}

// The default backoff is 1 s, 5 s, 25 s … by the database's clock, times [1, 1.2).
func TestAFailureWaitsByTheBackoff(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	id := r.Enqueue("x", &rebase.EnqueueOptions{MaxAttempts: 9})
	for i, want := range []float64{1, 5, 25, 125, 625, 3125, 3600} {
		r.Exec("update rebase.jobs set run_at = now() - interval '1 hour'")
		failOneAttempt(t, r, rebase.Exponential(0, 5, 0))
		j := r.Job(id)
		require.Equal(t, rebase.StatusPending, j.Status)
		require.Equal(t, i+1, j.Attempts)
		got := j.RunAt.Sub(j.UpdatedAt).Seconds()
		if want == 3600 {
			require.True(t, got > 0.8*want-0.001 && got <= want, "attempt %d: %v s", i+1, got)
		} else {
			require.True(t, got >= want && got < 1.2*want+0.001, "attempt %d: %v s", i+1, got)
		}
	}
}

// A task's backoff replaces the worker's, and gets no jitter; RetryAfter is a floor;
// a policy that panics costs nothing but itself.
func TestDelaysComeFromTheTaskTheWorkerOrTheError(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	fail := func(err error) rebase.Handler { return func(context.Context, *rebase.Job) error { return err } }
	w := r.Worker(&rebase.WorkerOptions{Backoff: harness.At(10 * time.Second)})
	want := map[string]time.Duration{}
	add := func(task string, err error, o *rebase.TaskOptions, d time.Duration) {
		w.Register(task, fail(err), o)
		r.Enqueue(task, nil)
		want[task] = d
	}
	add("worker", harness.ErrBoom, nil, 10*time.Second)
	add("task", harness.ErrBoom, &rebase.TaskOptions{Backoff: harness.At(7 * time.Second)}, 7*time.Second)
	add("later", rebase.RetryAfter(time.Minute, harness.ErrBoom), nil, time.Minute)
	add("sooner", rebase.RetryAfter(time.Second, harness.ErrBoom), nil, 10*time.Second)
	add("wrapped", fmt.Errorf("wrapped: %w", rebase.RetryAfter(time.Minute, nil)), nil, time.Minute)
	add("snooze", rebase.Snooze(time.Hour), nil, time.Hour)
	add("huge", rebase.RetryAfter(1<<63-1, harness.ErrBoom), nil, 10*365*24*time.Hour)
	_, err := w.RunOnce(t.Context())
	require.NoError(t, err)
	for task, d := range want {
		got := harness.Ask[float64](r, "select extract(epoch from run_at - updated_at)::float8 from rebase.jobs where task = $1", task)
		require.InDelta(t, d.Seconds(), got, 0.001, task)
	}
	require.Equal(t, 0, harness.Ask[int](r, "select attempts from rebase.jobs where task = 'snooze'"), "a snooze uses no attempt")
	require.Equal(t, 1, harness.Ask[int](r, "select attempts from rebase.jobs where task = 'later'"), "RetryAfter does")
}

// A Backoff that panics: the default holds, and the job is not lost.
func TestABackoffThatPanicsFallsBackToTheDefault(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	id := r.Enqueue("x", nil)
	failOneAttempt(t, r, func(int) time.Duration { panic("policy") })
	j := r.Job(id)
	require.Equal(t, rebase.StatusPending, j.Status)
	require.GreaterOrEqual(t, j.RunAt.Sub(j.UpdatedAt), time.Second)
	require.Len(t, r.Log.Matching("ERROR", "Backoff panicked", "outcome_test.go:"), 1)
}

// No base, factor, limit or attempt number makes a hot loop or an overflow.
func TestExponentialStaysInRange(t *testing.T) {
	t.Parallel()
	for _, base := range []time.Duration{-time.Hour, 0, time.Millisecond, time.Second, 1<<63 - 1} {
		for _, factor := range []float64{-1, 0, 0.5, 1, 5, 1e300} {
			for _, limit := range []time.Duration{-1, 0, time.Second, 1<<63 - 1} {
				f := rebase.Exponential(base, factor, limit)
				for _, n := range []int{-5, 0, 1, 2, 10_000, math.MaxInt} {
					d := f(n)
					require.True(t, d > 0 && d <= 10*365*24*time.Hour, "%v %v %v %d: %v", base, factor, limit, n, d)
				}
			}
		}
	}
}

// A policy of zero, below zero or beyond all years, and an attempt number of 10,000.
func TestAPolicyOutOfRangeMakesNoHotLoop(t *testing.T) {
	pgtest.InRaceCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	for _, d := range []time.Duration{0, -time.Hour, 1<<63 - 1} {
		id := r.Enqueue("x", &rebase.EnqueueOptions{MaxAttempts: 20_000, Delay: time.Hour})
		r.Exec("update rebase.jobs set attempts = 9999, run_at = now() where id = $1", id)
		called := 0
		r.Once("x", &rebase.WorkerOptions{Backoff: func(int) time.Duration { called++; return d }}, func(context.Context, *rebase.Job) error {
			if called > 0 {
				return rebase.Permanent(harness.ErrBoom)
			}
			return harness.ErrBoom
		})
		wait := harness.Ask[float64](r, `select extract(epoch from run_at - (history -> 0 ->> 'ended_at')::timestamptz)::float8 from rebase.jobs where id = $1`, id)
		require.GreaterOrEqual(t, wait, 0.009, d)
	}
}

// ErrCancelled ends the job as cancelled. Permanent ends it immediately, even when wrapped or joined with a delay.
func TestPermanentAndErrCancelledEndTheJob(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	dead := r.Enqueue("dead", &rebase.EnqueueOptions{IdempotencyKey: "k"})
	gone := r.Enqueue("gone", nil)
	w := r.Worker(nil)
	w.Register("dead", func(context.Context, *rebase.Job) error {
		return fmt.Errorf("outer: %w", rebase.Permanent(harness.ErrBoom))
	}, nil)
	for task, err := range map[string]error{"snoozed": rebase.Snooze(time.Hour), "limited": rebase.RateLimited(time.Hour, nil)} {
		r.Enqueue(task, nil)
		w.Register(task, func(context.Context, *rebase.Job) error { return errors.Join(err, rebase.Permanent(nil)) }, nil)
	}
	w.Register("gone", func(context.Context, *rebase.Job) error { return fmt.Errorf("no use: %w", rebase.ErrCancelled) }, nil)
	n, err := w.RunOnce(t.Context())
	require.NoError(t, err)
	require.Equal(t, 4, n)
	require.Equal(t, 2, r.Count("task in ('snoozed', 'limited') and status = 'failed'"))
	require.Equal(t, rebase.StatusFailed, r.Job(dead).Status)
	require.Equal(t, "outer: boom", r.Job(dead).LastError)
	require.Equal(t, rebase.StatusCancelled, r.Job(gone).Status)
	r.Enqueue("dead", &rebase.EnqueueOptions{IdempotencyKey: "k"}) // the key is free again
}

// Guarantee 4: these errors prove that the job is not to blame. The error is visible in the row.
func TestInfrastructureTroubleUsesNoAttempt(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	w := r.Worker(&rebase.WorkerOptions{Backoff: harness.At(time.Minute)})
	own := r.Pool.Config().ConnConfig
	setbacks := map[string]error{
		"57P01": harness.PgError("57P01"), "57P02": harness.PgError("57P02"), "57P03": harness.PgError("57P03"), "57P04": harness.PgError("57P04"), "57P05": harness.PgError("57P05"),
		"53300": harness.PgError("53300"), "pool": errors.New("closed pool"),
		"connect": fmt.Errorf("x: %w", &pgconn.ConnectError{Config: &own.Config}),
		"pooler":  &pgconn.ConnectError{Config: &pgconn.Config{Host: "pooler", User: own.User, Database: own.Database}},
	}
	failures := map[string]error{"net": &net.OpError{Op: "dial", Err: harness.ErrBoom}, "23505": harness.PgError("23505"), "40001": harness.PgError("40001"), "57014": harness.PgError("57014")}
	for _, m := range []map[string]error{setbacks, failures} {
		for task, err := range m {
			w.Register(task, func(context.Context, *rebase.Job) error { return err }, nil)
			r.Enqueue(task, &rebase.EnqueueOptions{MaxAttempts: 1})
		}
	}
	_, err := w.RunOnce(t.Context())
	require.NoError(t, err)
	for task := range setbacks {
		require.Equal(t, 1, r.Count(`task = $1 and status = 'pending' and attempts = 0 and setbacks = 1 and run_at > now()
			and last_error <> '' and history -> 0 ->> 'outcome' = 'setback'`, task), task)
	}
	for task := range failures {
		require.Equal(t, 1, r.Count(`task = $1 and status = 'failed'`, task), task)
	}
}

// Guarantee 4: a job has 25 setbacks in all. An attempt that counts does not give it new ones.
func TestSetbacksAreBoundedAndThePolicyCanBeReplaced(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	mine := errors.New("my own trouble")
	id := r.Enqueue("x", &rebase.EnqueueOptions{MaxAttempts: 2})
	opts := &rebase.WorkerOptions{IsInfrastructure: func(err error) bool { return errors.Is(err, mine) }}
	n := r.Once("x", opts, func(context.Context, *rebase.Job) error { return mine })
	require.Equal(t, 27, n)
	j := r.Job(id)
	require.Equal(t, rebase.StatusFailed, j.Status)
	require.Equal(t, 2, j.Attempts)
	require.Equal(t, n, j.Runs)
	require.Len(t, j.History, 20)
}

// The last 20 attempts, with who, when, how and why; each text cut at 500 characters.
func TestTheHistoryKeepsTheLastTwentyAttempts(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	id := r.Enqueue("long", &rebase.EnqueueOptions{MaxAttempts: 30})
	r.Once("long", &rebase.WorkerOptions{Name: "h"}, func(_ context.Context, job *rebase.Job) error {
		if job.Attempts < 24 {
			return fmt.Errorf("try %d %s", job.Attempts, strings.Repeat("é", 6000))
		}
		return nil
	})
	j := r.Job(id)
	require.Equal(t, rebase.StatusSucceeded, j.Status)
	require.Len(t, j.History, 20)
	for i, a := range j.History {
		require.Equal(t, i+5, a.Attempt)
		require.Equal(t, i+5, a.Run)
		require.Contains(t, a.Worker, "h-")
		require.False(t, a.StartedAt.IsZero() || a.EndedAt.Before(a.StartedAt))
	}
	require.Equal(t, "succeeded", j.History[19].Outcome)
	require.Equal(t, "failed", j.History[0].Outcome)
	require.Equal(t, 500, utf8.RuneCountInString(j.History[0].Error))
	require.Equal(t, 4000, utf8.RuneCountInString(j.LastError))
}

// A job has a fence for as long as it runs.
func TestAnEndedJobHasNoFence(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	id := r.Enqueue("x", nil)
	r.Once("x", nil, func(ctx context.Context, job *rebase.Job) error {
		running, err := r.Q.Job(ctx, job.ID)
		require.NoError(t, err)
		require.Positive(t, running.Fence)
		require.Equal(t, job.Fence, running.Fence)
		return nil
	})
	require.Zero(t, r.Job(id).Fence)
}

// Of several RetryAfters the longest counts.
func TestOfNestedRetryAftersTheLongestCounts(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	id := r.Enqueue("x", nil)
	s := harness.NewStepper(t, r.Pool, &rebase.TaskOptions{Backoff: harness.At(time.Minute)}, "x")
	holds, err := s.Claim("x", 1, false, false)
	require.NoError(t, err)
	s.Begin(holds[0])
	s.Finish(holds[0], rebase.RetryAfter(time.Second, errors.Join(harness.ErrBoom, rebase.RetryAfter(time.Hour, harness.ErrBoom))))
	require.NoError(t, s.Record())
	require.Greater(t, time.Until(r.Job(id).RunAt), 50*time.Minute)
}

func TestEachFailedAttemptIsLoggedWithItsErrorAndWhenTheJobRunsAgain(t *testing.T) {
	t.Parallel()
	for name, level := range map[string]slog.Level{"INFO": 0, "WARN": slog.LevelWarn} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := harness.NewRig(t)
			id := r.Enqueue("x", nil)
			r.Once("x", &rebase.WorkerOptions{FailureLevel: level}, func(_ context.Context, job *rebase.Job) error {
				return fmt.Errorf("try %d", job.Attempts)
			})
			for _, attempt := range []int{1, 2} {
				lines := r.Log.Matching(name, "an attempt failed", fmt.Sprintf("job_id=%d ", id), fmt.Sprintf("attempt=%d max_attempts=3 ", attempt),
					"outcome=failed retry_in=10ms", fmt.Sprintf("try %d", attempt))
				require.Len(t, lines, 1)
			}
			require.Len(t, r.Log.Matching("an attempt failed"), 2)
			require.Len(t, r.Log.Matching("ERROR", "failed for good", "attempt=3", "try 3"), 1)
		})
	}
}
