package patterns_test

// The code of docs/guides/rate-limited-apis.md, against a mock provider.

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	. "github.com/rebasejobs/rebase/examples/patterns"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/rebasetest"
)

const (
	Summarise, Refine rebase.Task[string] = "summarise", "refine"

	maxReply = 500
)

type Complete func(ctx context.Context, prompt string) (string, error) // your client

// run is the context that you pass to worker.Run.
func register(run context.Context, pool *pgxpool.Pool, worker *rebase.Worker, complete Complete) {
	model := NewProvider(run, pool, "model", time.Minute) // once in each process
	ask := func(ctx context.Context, prompt string) (string, error) {
		tokens := len(prompt)/3 + maxReply // an upper estimate
		return Spend(ctx, model, tokens, func(ctx context.Context) (string, error) { return complete(ctx, prompt) })
	}
	opts := &rebase.TaskOptions{PerStep: true, ConcurrencyGroup: "model", Concurrency: 20}

	Summarise.Handle(worker, func(ctx context.Context, job *rebase.Job, chunk string) error {
		summary, err := ask(ctx, chunk)
		if err != nil {
			return err
		}
		return job.SetResult(summary)
	}, opts)

	Refine.Handle(worker, func(ctx context.Context, job *rebase.Job, text string) (err error) {
		for turn := range 5 {
			text, err = rebase.Step(ctx, job, fmt.Sprint("turn ", turn), func(ctx context.Context) (string, error) { return ask(ctx, text) })
			if err != nil {
				return err
			}
		}
		return job.SetResult(text)
	}, opts)
}

func refusal(resp *http.Response) error {
	if resp.StatusCode != http.StatusTooManyRequests {
		return nil
	}
	delay, err := time.ParseDuration(resp.Header.Get("Retry-After") + "s")
	if err != nil || delay <= 0 {
		delay = 30 * time.Second // the header is missing, or is a date
	}
	return rebase.RateLimited(min(delay, time.Hour), errors.New(resp.Status))
}

func cancelDocument(ctx context.Context, queue *rebase.Queue, parent int64) (int, error) {
	return queue.CancelAll(ctx, rebase.Filter{Family: parent}, "the document was deleted")
}

func apiGuide(t *testing.T) string {
	text, err := os.ReadFile(harness.Root("docs/guides/rate-limited-apis.md"))
	require.NoError(t, err)
	return string(text)
}

func TestTheGuideToPaidAPIsShowsTheTestedCode(t *testing.T) {
	t.Parallel()
	source, err := os.ReadFile("provider_test.go")
	require.NoError(t, err)
	blocks := regexp.MustCompile("(?s)```go\n(.*?)```").FindAllStringSubmatch(apiGuide(t), -1)
	require.Len(t, blocks, 2)
	for _, block := range blocks {
		require.Contains(t, string(source), block[1])
	}
	require.Contains(t, apiGuide(t), ProvidersTable)
}

// The guide names this mistake, and its repair.
func TestALongReplyIsPaidThreeTimesAsAResultAndOnceAsAStep(t *testing.T) {
	s := newScene(t)
	s.Exec(`create table replies (text text)`)
	const length = 100 << 10
	var calls int
	ask := func(context.Context) (string, error) {
		calls++
		return strings.Repeat("x", length), nil
	}
	Summarise.Handle(s.worker, func(ctx context.Context, job *rebase.Job, _ string) error {
		reply, _ := ask(ctx)
		return job.SetResult(reply)
	}, nil)
	Refine.Handle(s.worker, func(ctx context.Context, job *rebase.Job, _ string) error {
		reply, err := rebase.Step(ctx, job, "ask", ask)
		if err != nil {
			return err
		}
		_, err = rebase.StepTx(ctx, job, "store", func(ctx context.Context, tx pgx.Tx) (any, error) {
			if job.Attempts == 1 {
				return nil, errors.New("the first write fails")
			}
			_, err := tx.Exec(ctx, `insert into replies values ($1)`, reply)
			return nil, err
		})
		return err
	}, nil)
	finish := func(task rebase.Task[string]) rebase.Status {
		calls = 0
		job, err := task.Enqueue(t.Context(), s.Q, "a long text", nil)
		require.NoError(t, err)
		return rebasetest.Finish(t, s.Pool, s.worker, task, job.ID).Status
	}

	require.Equal(t, rebase.StatusFailed, finish(Summarise))
	require.Equal(t, 3, calls)
	require.Equal(t, rebase.StatusSucceeded, finish(Refine))
	require.Equal(t, 1, calls)
	require.Equal(t, length, harness.Ask[int](s.Rig, `select length(text) from replies`))
}

const (
	lanes     = 200
	slots     = 3 * 20
	allCalls  = lanes + lanes/5*5 // of enqueueForAllLanes
	unlimited = 1 << 50           // tokens a minute
)

func (s *scene) budget(tokensPerMinute int64) {
	s.Exec(ProvidersTable)
	s.Exec(`insert into providers (name, tokens_per_minute) values ('model', $1)`, tokensPerMinute)
}

// exhaust uses up the budget for a day.
func (s *scene) exhaust() { s.Exec(`update providers set free_at = now() + interval '1 day'`) }

// mock starts a provider that appends a dot to each prompt, unless admit has written a refusal.
func (s *scene) mock(admit func(w http.ResponseWriter, r *http.Request, prompt string) bool) Complete {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		prompt, err := io.ReadAll(r.Body)
		if err == nil && admit(w, r, string(prompt)) {
			fmt.Fprintf(w, "%s.", prompt)
		}
	}))
	s.T.Cleanup(server.Close)
	return func(ctx context.Context, prompt string) (string, error) {
		req, err := http.NewRequestWithContext(ctx, http.MethodPost, server.URL, strings.NewReader(prompt))
		if err != nil {
			return "", err
		}
		resp, err := server.Client().Do(req)
		if err != nil {
			return "", err
		}
		defer resp.Body.Close()
		if err := refusal(resp); err != nil {
			return "", err
		}
		reply, err := io.ReadAll(resp.Body)
		return string(reply), err
	}
}

// fleet starts three workers, each with its own Provider, as in three processes.
func (s *scene) fleet(complete Complete) (stop func()) {
	var all []*harness.Running
	for range 3 {
		worker := s.Worker(&rebase.WorkerOptions{Concurrency: 30, Logger: harness.Quiet()})
		register(s.T.Context(), s.Pool, worker, complete)
		all = append(all, s.Start(worker))
	}
	return func() {
		for _, running := range all {
			require.NoError(s.T, running.Stop())
		}
	}
}

// enqueueForAllLanes gives each lane a job with one call, and every fifth lane also a job with five steps.
func (s *scene) enqueueForAllLanes() {
	var items []rebase.Item
	for n := range lanes {
		opts := &rebase.EnqueueOptions{Lane: fmt.Sprint("customer-", n)}
		items = append(items, Summarise.Item(fmt.Sprint("chunk ", n, strings.Repeat(" ", 15*n)), opts))
		if n%5 == 0 {
			items = append(items, Refine.Item(fmt.Sprint("text ", n), opts))
		}
	}
	_, err := s.Q.EnqueueMany(s.T.Context(), items)
	require.NoError(s.T, err)
}

func (s *scene) allSucceedWithOnePaymentForEachCall() {
	s.Until(func() bool { return s.Count("finished_at is null") == 0 }, "all jobs have ended")
	require.Zero(s.T, s.Count("status <> 'succeeded' or attempts > 1"))
	s.mu.Lock()
	defer s.mu.Unlock()
	require.Len(s.T, s.calls, allCalls)
}

// A call can reach the provider late, but never early. So the test checks each period that begins at the start.
func TestThreeWorkersKeepOneBudgetAcrossTasksLanesAndSteps(t *testing.T) {
	pgtest.InCheck(t)
	s := newScene(t)
	const perSecond, largestCall = 60_000, 1_510
	var mu sync.Mutex
	var spent, mostAhead float64
	s.enqueueForAllLanes()
	began := time.Now()
	s.budget(60 * perSecond)
	s.fleet(s.mock(func(_ http.ResponseWriter, _ *http.Request, prompt string) bool {
		s.note(prompt)
		mu.Lock()
		defer mu.Unlock()
		spent += float64(len(prompt)/3 + maxReply)
		mostAhead = max(mostAhead, spent-perSecond*time.Since(began).Seconds())
		return true
	}))
	s.allSucceedWithOnePaymentForEachCall()
	mu.Lock()
	defer mu.Unlock()
	t.Logf("%.0f tokens in %v, at most %.0f ahead of the budget", spent, time.Since(began), mostAhead)
	require.LessOrEqual(t, mostAhead, float64(largestCall))
}

// This is the worst case: the provider answers only when all slots are in a call.
func TestOnePeriodOfRefusalsCausesOneRefusedCallForEachSlot(t *testing.T) {
	pgtest.InCheck(t)
	s := newScene(t)
	s.budget(unlimited)
	s.enqueueForAllLanes()
	var arrived, refused atomic.Int64
	var over atomic.Bool
	full := make(chan struct{})
	complete := s.mock(func(w http.ResponseWriter, r *http.Request, prompt string) bool {
		if arrived.Add(1) <= 50 || over.Load() {
			s.note(prompt)
			return true
		}
		if refused.Add(1) == slots {
			close(full)
		}
		select {
		case <-full:
		case <-r.Context().Done():
		}
		w.Header().Set("Retry-After", "3600")
		w.WriteHeader(http.StatusTooManyRequests)
		return false
	})
	stop := s.fleet(complete)
	harness.Await(t, full)
	s.Until(func() bool { return s.Count("finished_at is null and last_error is null") == 0 }, "each job has been put off")
	stop()
	require.EqualValues(t, slots, refused.Load())

	over.Store(true)
	s.Exec(`update providers set closed_until = closed_until - interval '1 hour'`)
	rebasetest.Advance(t, s.Pool, time.Hour)
	s.fleet(complete)
	s.allSucceedWithOnePaymentForEachCall()
}

func TestCancellingADocumentStartsNoFurtherCall(t *testing.T) {
	pgtest.InCheck(t)
	s := newScene(t)
	s.budget(unlimited)
	var chunks []rebase.Item
	for range 1200 {
		chunks = append(chunks, Summarise.Item("chunk", nil))
	}
	parent := s.Enqueue("join", &rebase.EnqueueOptions{Children: chunks})
	var begun, cut atomic.Int64
	stop := s.fleet(s.mock(func(_ http.ResponseWriter, r *http.Request, _ string) bool {
		begun.Add(1)
		<-r.Context().Done()
		cut.Add(1)
		return false
	}))
	s.Until(func() bool { return begun.Load() == slots }, "all slots are in a call")
	n, err := cancelDocument(t.Context(), s.Q, parent)
	require.Equal(t, []any{1201, nil}, []any{n, err})
	s.Until(func() bool { return cut.Load() >= slots }, "the calls have ended")
	stop()
	require.EqualValues(t, slots, begun.Load())
}

// A counter counts the completed statements of a pool.
type counter struct{ atomic.Int64 }

func (*counter) TraceQueryStart(ctx context.Context, _ *pgx.Conn, _ pgx.TraceQueryStartData) context.Context {
	return ctx
}

func (c *counter) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData) { c.Add(1) }

// narrow returns a rig with a single connection. If a waiting call held it, the rig's own statements would hang.
func (s *scene) narrow() (*harness.Rig, *counter) {
	statements := new(counter)
	return s.Another(func(c *pgxpool.Config) { c.MaxConns, c.ConnConfig.Tracer = 1, statements }), statements
}

// spend begins a call, which is noted if it happens.
func (s *scene) spend(ctx context.Context, p *Provider, tokens int) <-chan error {
	done := make(chan error, 1)
	go func() {
		_, err := Spend(ctx, p, tokens, func(context.Context) (int, error) { return s.note("call"), nil })
		done <- err
	}()
	return done
}

func requireIs[E error](t *testing.T, err error) E {
	t.Helper()
	e, ok := errors.AsType[E](err)
	require.True(t, ok, "%v is not a %T", err, e)
	return e
}

func TestACallWaitsForTheTokensOfTheCallBeforeItAndHoldsNoConnection(t *testing.T) {
	s := newScene(t)
	s.budget(10)
	s.Exec(`update providers set free_at = now() - interval '1 year'`) // an idle year saves nothing
	r, statements := s.narrow()
	p := NewProvider(t.Context(), r.Pool, "model", time.Hour)
	require.NoError(t, harness.Await(t, s.spend(t.Context(), p, 10*60*24)))
	require.Equal(t, 24, harness.Ask[int](s.Rig, `select round(extract(epoch from free_at - now()) / 3600)::int from providers`))

	before := statements.Load()
	done := make(chan error, 1)
	go func() {
		_, err := Spend(t.Context(), p, 1, func(ctx context.Context) (any, error) {
			s.note("call")
			return nil, r.Pool.Ping(ctx)
		})
		done <- err
	}()
	s.Until(func() bool { return statements.Load() > before }, "the second call has asked for its turn")
	s.called("call")
	r.Exec(`update providers set free_at = now()`)
	require.NoError(t, harness.Await(t, done))
	s.called("call", "call")
}

func TestAnInterruptedWaitMakesNoCallAndTakesNoTokens(t *testing.T) {
	t.Parallel()
	closeSQL := regexp.MustCompile(`update providers .*;`).FindString(apiGuide(t))
	type waiter struct {
		*scene
		cancelJob context.CancelCauseFunc
		shutDown  context.CancelFunc
	}
	for name, c := range map[string]struct {
		interrupt func(waiter)
		check     func(*testing.T, error)
	}{
		"the provider is closed": {
			func(w waiter) { w.Exec(closeSQL) },
			func(t *testing.T, err error) {
				require.Equal(t, time.Minute, requireIs[*rebase.RateLimitedError](t, err).Delay)
			},
		},
		"the job is cancelled": {
			func(w waiter) { w.cancelJob(rebase.ErrCancelled) },
			func(t *testing.T, err error) {
				require.True(t, errors.Is(err, rebase.ErrCancelled) || errors.Is(err, context.Canceled), "%v", err)
			},
		},
		"the worker stops": {
			func(w waiter) { w.shutDown() },
			func(t *testing.T, err error) { requireIs[*rebase.SnoozeError](t, err) },
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := newScene(t)
			s.budget(1)
			s.exhaust()
			const freeAt = `select free_at from providers where name = 'model'`
			before := harness.Ask[time.Time](s.Rig, freeAt)
			run, shutDown := context.WithCancel(t.Context())
			defer shutDown()
			ctx, cancelJob := context.WithCancelCause(t.Context())
			defer cancelJob(nil)
			r, statements := s.narrow()
			p := NewProvider(run, r.Pool, "model", time.Hour)
			first, second := s.spend(ctx, p, 1), s.spend(ctx, p, 1)
			s.Until(func() bool { return statements.Load() > 0 }, "a call has asked for its turn")

			c.interrupt(waiter{s, cancelJob, shutDown})
			c.check(t, harness.Await(t, first))
			c.check(t, harness.Await(t, second))
			s.called()
			require.Equal(t, before, harness.Ask[time.Time](s.Rig, freeAt))
		})
	}
}

// nearDeadline reports a deadline that has come, but does not end.
type nearDeadline struct{ context.Context }

func (nearDeadline) Deadline() (time.Time, bool) { return time.Now(), true }

func TestALongWaitBecomesASnooze(t *testing.T) {
	s := newScene(t)
	s.budget(1)
	s.exhaust()
	impatient := NewProvider(t.Context(), s.Pool, "model", time.Millisecond)
	requireIs[*rebase.SnoozeError](t, harness.Await(t, s.spend(t.Context(), impatient, 1)))
	patient := NewProvider(t.Context(), s.Pool, "model", time.Hour)
	requireIs[*rebase.SnoozeError](t, harness.Await(t, s.spend(nearDeadline{t.Context()}, patient, 1)))
	s.called()
}

func TestARefusalClosesTheProviderEvenIfItsJobIsCancelledAndNeverShortensAClosure(t *testing.T) {
	s := newScene(t)
	s.budget(unlimited)
	p := NewProvider(t.Context(), s.Pool, "model", time.Hour)
	_, err := Spend(t.Context(), p, 1, func(ctx context.Context) (any, error) {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		_, err := Spend(ctx, p, 1, func(context.Context) (any, error) {
			cancel()
			return nil, rebase.RateLimited(48*time.Hour, nil)
		})
		requireIs[*rebase.RateLimitedError](t, err)
		return nil, rebase.RateLimited(time.Hour, nil)
	})
	requireIs[*rebase.RateLimitedError](t, err)
	require.Equal(t, 48, harness.Ask[int](s.Rig, `select round(extract(epoch from closed_until - now()) / 3600)::int from providers`))
	requireIs[*rebase.RateLimitedError](t, harness.Await(t, s.spend(t.Context(), p, 1)))
	s.called()
}

func TestAProviderThatIsClosedUntilFurtherNoticeMakesItsJobsWait(t *testing.T) {
	s := newScene(t)
	s.budget(unlimited)
	p := NewProvider(t.Context(), s.Pool, "model", time.Hour)
	s.Exec(`update providers set closed_until = 'infinity'`)
	var refusal *rebase.RateLimitedError
	require.ErrorAs(t, harness.Await(t, s.spend(t.Context(), p, 1)), &refusal)
	require.LessOrEqual(t, refusal.Delay, time.Minute)
	s.called()

	s.Exec(`update providers set closed_until = '-infinity'`)
	require.NoError(t, harness.Await(t, s.spend(t.Context(), p, 1)))
}

func TestAProviderWithoutARowGetsNoCall(t *testing.T) {
	s := newScene(t)
	s.budget(unlimited)
	p := NewProvider(t.Context(), s.Pool, "modle", time.Hour)
	require.ErrorContains(t, harness.Await(t, s.spend(t.Context(), p, 1)), "provider modle")
	s.called()
}

func TestAnOutageDuringACallLosesNoReply(t *testing.T) {
	s := newScene(t)
	s.budget(unlimited)
	far, proxy := s.Behind()
	reply, err := Spend(t.Context(), NewProvider(t.Context(), far.Pool, "model", time.Hour), 1, func(context.Context) (string, error) {
		harness.Kill(proxy)
		return "paid", nil
	})
	require.Equal(t, []any{"paid", nil}, []any{reply, err})
}

func TestAnOutageDuringAWaitAllowsNoCallAndUsesNoAttempt(t *testing.T) {
	pgtest.InCheck(t)
	s := newScene(t)
	s.budget(1) // the first call uses it up for hours
	statements := new(counter)
	far, proxy := s.Behind()
	traced := far.Another(func(c *pgxpool.Config) { c.ConnConfig.Tracer = statements })
	var runs atomic.Int64
	countRuns := func(next rebase.Handler) rebase.Handler {
		return func(ctx context.Context, job *rebase.Job) error {
			defer runs.Add(1)
			return next(ctx, job)
		}
	}
	worker := far.Worker(&rebase.WorkerOptions{Concurrency: 20, Middleware: []rebase.Middleware{countRuns}})
	register(t.Context(), traced.Pool, worker, func(_ context.Context, prompt string) (string, error) {
		s.note(prompt)
		return prompt + ".", nil
	})
	id := harness.One(t)(Refine.Enqueue(t.Context(), s.Q, "a", &rebase.EnqueueOptions{MaxAttempts: 1}))
	far.Start(worker)
	s.Until(func() bool { return statements.Load() > 1 }, "the second call has asked for its turn")
	harness.Kill(proxy)
	s.Until(func() bool { return runs.Load() > 0 }, "the run has ended")
	s.called("a")

	s.Exec(`update providers set free_at = now(), tokens_per_minute = $1`, unlimited)
	proxy.Refuse(false)
	s.returns(id, `"a....."`)
	s.called("a", "a.", "a..", "a...", "a....")
}

func TestAWaitingCallDoesNotHoldUpADeploy(t *testing.T) {
	pgtest.InCheck(t)
	s := newScene(t)
	s.budget(1) // the first call uses it up for hours
	complete := func(_ context.Context, prompt string) (string, error) {
		s.note(prompt)
		return prompt + ".", nil
	}
	r, statements := s.narrow()
	run, shutDown := context.WithCancel(t.Context())
	defer shutDown()
	old := s.Worker(&rebase.WorkerOptions{Concurrency: 20, ShutdownTimeout: time.Hour})
	register(run, r.Pool, old, complete)
	id := harness.One(t)(Refine.Enqueue(t.Context(), s.Q, "a", &rebase.EnqueueOptions{MaxAttempts: 1}))
	stopped := make(chan error, 1)
	go func() { stopped <- old.Run(run) }()
	s.Until(func() bool { return statements.Load() > 1 }, "the second call has asked for its turn")
	shutDown()
	require.NoError(t, harness.Await(t, stopped))
	s.called("a")

	s.Exec(`update providers set free_at = now(), tokens_per_minute = $1`, unlimited)
	next := s.Worker(&rebase.WorkerOptions{Concurrency: 20})
	register(t.Context(), s.Pool, next, complete)
	s.Start(next)
	s.returns(id, `"a....."`)
	s.called("a", "a.", "a..", "a...", "a....")
}

func TestTheDocumentedClientReadsRetryAfter(t *testing.T) {
	t.Parallel()
	for header, want := range map[string]time.Duration{
		"7": 7 * time.Second, "0.5": time.Second / 2, "86400": time.Hour,
		"": 30 * time.Second, "0": 30 * time.Second, "Fri, 31 Dec 1999 23:59:59 GMT": 30 * time.Second,
	} {
		err := refusal(&http.Response{StatusCode: http.StatusTooManyRequests, Header: http.Header{"Retry-After": {header}}})
		require.Equal(t, want, requireIs[*rebase.RateLimitedError](t, err).Delay, header)
	}
}
