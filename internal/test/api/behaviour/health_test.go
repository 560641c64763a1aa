package behaviour_test

// Health. Live is about the worker's own loops; Ready reports whether work gets done. The
// clocks that they use are set back, so that no test waits for 90 s.

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/bridge"
	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/internal/test/stepper"
)

// A patient is a running worker of two slots whose handlers hang until they are released.
type patient struct {
	*harness.Rig
	w       *rebase.Worker
	s       *harness.Running
	began   chan int64
	release chan struct{}
}

func newPatient(t *testing.T, r *harness.Rig) *patient {
	p := &patient{Rig: r, began: make(chan int64, 100), release: make(chan struct{})}
	p.w = r.Worker(&rebase.WorkerOptions{Concurrency: 2, Backoff: harness.At(time.Hour), ShutdownTimeout: time.Hour, PollInterval: harness.NoPolls})
	p.w.Register("x", func(_ context.Context, job *rebase.Job) error {
		p.began <- job.ID
		<-p.release // even if the context has ended
		return nil
	}, nil)
	p.s = r.Start(p.w)
	t.Cleanup(p.free) // before the worker is stopped
	return p
}

func (p *patient) free() {
	select {
	case <-p.release:
	default:
		close(p.release)
	}
}

// get calls the handler that an orchestrator would call.
func (p *patient) get(path string) (code int, body string) {
	rec := httptest.NewRecorder()
	p.w.Health().ServeHTTP(rec, httptest.NewRequestWithContext(p.T.Context(), http.MethodGet, path, nil))
	return rec.Code, rec.Body.String()
}

// ready waits until the worker is.
func (p *patient) ready() {
	p.T.Helper()
	p.Until(func() bool { return p.w.Ready(p.T.Context()) == nil }, "the worker is ready")
}

// Red before Run, green in it, red while it ends and after it.
func TestHealthFollowsTheLifeOfRun(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	w := r.Worker(nil)
	w.Register("x", harness.Succeed, nil)
	require.ErrorContains(t, w.Ready(t.Context()), "not running")
	require.ErrorContains(t, w.Live(), "not running")

	p := newPatient(t, r)
	p.ready()
	for path, want := range map[string]int{"/live": 200, "/ready": 200, "/": 200} {
		code, body := p.get(path)
		require.Equal(t, want, code)
		require.Equal(t, "ok\n", body)
	}
	p.Enqueue("x", nil)
	harness.Await(t, p.began)
	p.s.Cancel()
	p.Until(func() bool { return p.w.Ready(t.Context()) != nil }, "it is not ready while it shuts down")
	require.ErrorContains(t, p.w.Ready(t.Context()), "shutting down")
	require.NoError(t, p.w.Live())
	for path, want := range map[string]int{
		"/live": 200, "/livez": 200, "/liveness": 200, "/worker/live": 200, "/health/liveness/": 200,
		"/ready": 503, "/readyz": 503, "/healthz": 503, "/": 503, "/live/ready": 503, "/olive": 503,
	} {
		code, _ := p.get(path)
		require.Equal(t, want, code, path)
	}
	p.free()
	harness.Await(t, p.s.Done)
	code, body := p.get("/ready")
	require.Equal(t, 503, code)
	require.Contains(t, body, "not running")
	code, _ = p.get("/live")
	require.Equal(t, 503, code)
}

// Handlers that hang past their timeouts leave slots free and health red.
func TestReadyIsRedWhenAsManyHandlersHangAsThereAreSlots(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	p := newPatient(t, harness.NewRig(t))
	p.EnqueueMany("x", 2, &rebase.EnqueueOptions{MaxAttempts: 1})
	harness.Await(t, p.began)
	harness.Await(t, p.began)
	harness.TimeOut(p.w)
	p.Until(func() bool { return p.Count("status = 'failed'") == 2 }, "both have timed out")
	err := p.w.Ready(t.Context())
	require.ErrorContains(t, err, "2 handlers are still running")
	require.ErrorContains(t, err, "2 slots")
	require.NoError(t, p.w.Live(), "a restart is for the orchestrator to decide by Ready")
	p.free()
	p.ready()
}

// A backlog is no reason to take a process out of service, however long its jobs are. Nor are handlers that use all
// connections of the pool.
func TestABusyWorkerIsReady(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	w := r.Worker(&rebase.WorkerOptions{Concurrency: 1, PollInterval: time.Millisecond})
	began, release := make(chan struct{}, 3), make(chan struct{})
	w.Register("x", func(context.Context, *rebase.Job) error {
		began <- struct{}{}
		<-release
		return nil
	}, nil)
	r.EnqueueMany("x", 3, nil)
	r.Start(w)
	t.Cleanup(func() { close(release) })
	harness.Await(t, began)
	r.Until(func() bool { return w.Ready(t.Context()) == nil }, "the worker is ready")
	for range r.Pool.Config().MaxConns {
		conn, err := r.Pool.Acquire(t.Context())
		require.NoError(t, err)
		defer conn.Release()
	}
	for range 200 {
		require.NoError(t, w.Ready(t.Context()))
		harness.Pause(time.Millisecond) // the poll interval
	}
}

// A trigger that names its table without a schema works for the application, whose search_path contains the schema, and
// fails for the worker.
func TestADatabaseThatRefusesIsNotCalledUnreachable(t *testing.T) { // not parallel, because the many rejected claims need CPU time
	pgtest.InCheck(t)
	r := harness.NewRig(t)
	w := r.Worker(nil)
	w.Register("x", harness.Succeed, nil)
	r.Start(w)
	r.Until(func() bool { return w.Ready(t.Context()) == nil }, "the worker is ready")
	r.Exec(`create table public.audit_log (id bigint)`)
	r.Exec(`create function public.audit() returns trigger language plpgsql as $$ begin insert into audit_log values (old.id); return null; end $$`)
	r.Exec(`create trigger audit after update on rebase.jobs for each row execute function public.audit()`)
	r.EnqueueMany("x", 100, nil)
	r.Until(func() bool { return w.Ready(t.Context()) != nil }, "the worker is not ready")
	const want = `relation "audit_log" does not exist (SQLSTATE 42P01) in PL/pgSQL function public.audit() line 1 at SQL statement: write the schema in front`
	require.ErrorContains(t, w.Ready(t.Context()), want)
	r.Until(func() bool { return len(r.Log.Matching("ERROR", want)) > 0 }, "it is logged")
	require.Empty(t, r.Log.Matching("can't be reached"))
	r.Exec(`drop trigger audit on rebase.jobs`)
	r.Until(func() bool { return w.Ready(t.Context()) == nil }, "the worker is ready again")
}

// A loop that has stopped can only be fixed by a restart.
func TestLiveIsRedWhenTheLoopStandsStill(t *testing.T) {
	t.Parallel()
	p := newPatient(t, harness.NewRig(t))
	p.ready()
	for _, path := range []string{"/live", "/ready"} {
		p.Until(func() bool { // the loop is still running, and its next turn undoes Age
			stepper.Of(p.w).Age(time.Hour)
			code, body := p.get(path)
			return code == 503 && strings.Contains(body, "has not continued")
		}, path+" reports the loop")
	}
}

// A database that is away makes the worker not ready, and leaves it alive.
func TestADatabaseThatIsAwayIsNoReasonToRestart(t *testing.T) {
	t.Parallel()
	far, proxy := harness.NewRig(t).Behind()
	p := newPatient(t, far)
	p.ready()
	harness.Kill(proxy)
	stepper.Of(p.w).RenewNow()
	p.Until(func() bool { return p.w.Ready(t.Context()) != nil }, "it is not ready")
	require.ErrorContains(t, p.w.Ready(t.Context()), "can't be reached")
	code, _ := p.get("/live")
	require.Equal(t, 200, code)
	proxy.Refuse(false)
	p.ready()
}

func TestReadyIsRedIfOnlyOneOfTheTwoConnectionsFails(t *testing.T) {
	t.Parallel()
	p := newPatient(t, harness.NewRig(t))
	p.ready()
	c := bridge.CurrentRun(p.w).Connectivity
	for name, conn := range map[string]*pg.ConnState{"claims": &c.Claims, "results": &c.Results} {
		for want, err := range map[string]error{"can't be reached": pg.Lost(io.EOF), "refuses the worker": harness.PgError("42501")} {
			p.Until(func() bool { // the worker is still running, and its next round undoes the reports
				conn.Report(time.Now(), err)
				conn.Report(time.Now(), err)
				_, body := p.get("/ready")
				return strings.Contains(body, want)
			}, "%s: the database %s", name, want)
			conn.Report(time.Now(), nil)
			p.ready()
		}
	}
}

// At its start, before it has reached the database.
func TestAWorkerThatWaitsForTheDatabaseIsAliveAndNotReady(t *testing.T) {
	t.Parallel()
	far, proxy := harness.NewRig(t).Behind()
	harness.Kill(proxy)
	p := newPatient(t, far)
	p.Until(func() bool { return p.w.Live() == nil }, "it is alive")
	require.ErrorContains(t, p.w.Ready(t.Context()), "waiting for the database")
	proxy.Refuse(false)
	p.ready()
}

// A worker with nothing to wait for ends immediately, whatever its listener is doing at that
// moment, and not only when its time is up.
func TestRunEndsAtOnceWhenNothingRuns(t *testing.T) {
	t.Parallel()
	pgtest.InCheck(t)
	r := harness.NewRig(t)
	for range harness.Rounds(20, 40) {
		p := newPatient(t, r)
		p.ready()
		r.SkipHeartbeats()
		require.NoError(t, p.s.Stop())
	}
}
