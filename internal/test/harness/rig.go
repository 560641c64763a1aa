// Package harness contains what the tests of several packages share. A Rig is a queue on a database of its own, with its log and
// its workers, which end with the test. A worker behind a proxy whose connections are cut represents a process that was killed: it
// can write nothing.
package harness

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/bridge"
	"github.com/rebasejobs/rebase/internal/test/faultnet"
	"github.com/rebasejobs/rebase/internal/test/otherschema"
	"github.com/rebasejobs/rebase/internal/test/pgserver"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// Patience bounds every wait for something that must happen; the machine may be slow.
const Patience = 30 * time.Second

type Rig struct {
	T    testing.TB
	Pool *pgxpool.Pool
	Q    *rebase.Queue
	Log  *Logbook
}

func NewRig(t testing.TB) *Rig { return NewRigOn(t, pgtest.New(t)) }

func NewRigOn(t testing.TB, pool *pgxpool.Pool) *Rig { return NewRigWith(t, pool, nil) }

// NewRigWith returns a rig whose queue has the options. Without a Logger, it logs to the rig's Logbook.
func NewRigWith(t testing.TB, pool *pgxpool.Pool, opts *rebase.Options) *Rig {
	log := NewLogbook(t)
	o := *cmp.Or(opts, new(rebase.Options))
	o.Logger = cmp.Or(o.Logger, slog.New(log))
	return &Rig{T: t, Pool: pool, Log: log, Q: rebase.New(pool, &o)}
}

// Observed is a rig whose queue reports its events to the function.
func Observed(t testing.TB, f func(rebase.Event)) *Rig {
	return NewRigWith(t, pgtest.New(t), &rebase.Options{OnEvent: f})
}

// Worker makes a worker that retries immediately.
func (r *Rig) Worker(opts *rebase.WorkerOptions) *rebase.Worker {
	o := rebase.WorkerOptions{}
	if opts != nil {
		o = *opts
	}
	if o.Backoff == nil {
		o.Backoff = At(0)
	}
	w := rebase.NewWorker(r.Q, &o)
	r.Log.Mu.Lock()
	defer r.Log.Mu.Unlock()
	r.Log.Workers = append(r.Log.Workers, w)
	return w
}

// At is a backoff of always the same delay.
func At(d time.Duration) rebase.Backoff { return func(int) time.Duration { return d } }

// A Running worker.
type Running struct {
	T      testing.TB
	Cancel context.CancelFunc
	Done   chan struct{}
	Err    error // set when done is closed
}

// Start runs the worker until the end of the test, or until stop.
func (r *Rig) Start(w *rebase.Worker) *Running {
	ctx, cancel := context.WithCancel(context.Background())
	s := &Running{T: r.T, Cancel: cancel, Done: make(chan struct{})}
	go func() {
		defer close(s.Done)
		s.Err = w.Run(ctx)
	}()
	r.T.Cleanup(func() { s.Stop() })
	return s
}

// Stop ends Run and returns what it returned.
func (s *Running) Stop() error {
	s.T.Helper()
	s.Cancel()
	Await(s.T, s.Done)
	return s.Err
}

// Handle runs one task on a new worker until the end of the test.
func (r *Rig) Handle(task string, opts *rebase.WorkerOptions, h rebase.Handler) *Running {
	w := r.Worker(opts)
	w.Register(task, h, nil)
	return r.Start(w)
}

// Once runs one task by RunOnce and returns the number of attempts.
func (r *Rig) Once(task string, opts *rebase.WorkerOptions, h rebase.Handler) int {
	r.T.Helper()
	w := r.Worker(opts)
	w.Register(task, h, nil)
	n, err := w.RunOnce(r.T.Context())
	require.NoError(r.T, err)
	return n
}

func (r *Rig) Enqueue(task string, opts *rebase.EnqueueOptions) int64 {
	r.T.Helper()
	if isOverdue(opts) {
		return r.EnqueueMany(task, 1, opts)[0]
	}
	done, err := r.Q.Enqueue(r.T.Context(), task, nil, opts)
	require.NoError(r.T, err)
	require.False(r.T, done.Duplicate)
	return done.ID
}

// EnqueueMany makes n jobs and returns their ids.
func (r *Rig) EnqueueMany(task string, n int, opts *rebase.EnqueueOptions) []int64 {
	r.T.Helper()
	return enqueueCopies(r.T, r.Q, r.Pool, rebase.Item{Task: task, Options: opts}, n)
}

func (r *Rig) Job(id int64) *rebase.Job {
	r.T.Helper()
	j, err := r.Q.Job(context.WithoutCancel(r.T.Context()), id)
	require.NoError(r.T, err)
	return j
}

// Ends waits until the job has the status.
func (r *Rig) Ends(id int64, status rebase.Status) *rebase.Job {
	r.T.Helper()
	r.Until(func() bool { return r.Job(id).Status == status }, "job %d is %s", id, status)
	return r.Job(id)
}

// Until polls until ok returns true. Use it for a condition that only the table or a counter shows. The pauses grow with the
// wait, so that the queries of tests that wait do not slow down those that work.
func (r *Rig) Until(ok func() bool, format string, args ...any) {
	r.T.Helper()
	began := time.Now()
	for !ok() {
		waited := time.Since(began)
		require.Lessf(r.T, waited, Patience, "waited in vain until "+format, args...)
		pause := min(5*time.Millisecond+waited/8, 50*time.Millisecond)
		select {
		case <-r.T.Context().Done():
		case <-time.After(pause):
		}
	}
}

func (r *Rig) Exec(sql string, args ...any) {
	r.T.Helper()
	_, err := r.Pool.Exec(context.WithoutCancel(r.T.Context()), sql, args...)
	require.NoError(r.T, err)
}

// Ask returns the only value of the query's result.
func Ask[T any](r *Rig, sql string, args ...any) T {
	r.T.Helper()
	rows, _ := r.Pool.Query(context.WithoutCancel(r.T.Context()), sql, args...) // CollectExactlyOneRow returns the error
	v, err := pgx.CollectExactlyOneRow(rows, pgx.RowTo[T])
	require.NoError(r.T, err)
	return v
}

// Count counts the jobs that the condition holds for.
func (r *Rig) Count(where string, args ...any) int {
	r.T.Helper()
	return Ask[int](r, "select count(*)::int from rebase.jobs where "+where, args...)
}

// Expire makes all leases end now, as if their time had passed.
func (r *Rig) Expire() {
	r.Exec(`update rebase.jobs set locked_until = now() - interval '1 second' where status = 'running'`)
	r.Exec(`update rebase.claims set locked_until = now() - interval '1 second'`)
}

// Lose takes a running job from its worker, as the reaper would.
func (r *Rig) Lose(id int64) {
	r.Exec(`update rebase.jobs set status = 'pending', fence = 0, locked_until = null, attempts = attempts - 1 where id = $1 and status = 'running'`, id)
}

// Hold locks the job's row in a transaction until the returned function is called.
func (r *Rig) Hold(id int64) (release func()) {
	tx, err := r.Pool.Begin(r.T.Context())
	require.NoError(r.T, err)
	_, err = tx.Exec(r.T.Context(), `select from rebase.jobs where id = $1 for update`, id)
	require.NoError(r.T, err)
	release = sync.OnceFunc(func() { _ = tx.Rollback(context.Background()) }) // a closed connection is released too
	r.T.Cleanup(release)
	return release
}

// Behind is a second queue on the same database, through a proxy.
func (r *Rig) Behind() (*Rig, *faultnet.Proxy) { return r.BehindWith(nil) }

func (r *Rig) BehindWith(configure func(*pgxpool.Config)) (*Rig, *faultnet.Proxy) {
	cc := r.Pool.Config().ConnConfig
	target := fmt.Sprintf("%s:%d", cc.Host, cc.Port)
	if strings.HasPrefix(cc.Host, "/") {
		target = fmt.Sprintf("%s/.s.PGSQL.%d", cc.Host, cc.Port)
	}
	proxy, err := faultnet.Listen(target)
	require.NoError(r.T, err)
	r.T.Cleanup(proxy.Close)
	cfg, err := otherschema.ParseConfig(proxy.URL(r.Pool.Config().ConnString()))
	require.NoError(r.T, err)
	if configure != nil {
		configure(cfg)
	}
	pool, err := pgxpool.NewWithConfig(r.T.Context(), cfg)
	require.NoError(r.T, err)
	r.T.Cleanup(pool.Close)
	return NewRigOn(r.T, pool), proxy
}

// Kill permanently cuts off all clients behind the proxy. To the database they are dead.
func Kill(p *faultnet.Proxy) {
	p.Refuse(true)
	p.Cut()
}

// Await waits for a channel to give something or to be closed.
func Await[T any](t testing.TB, c <-chan T) T {
	t.Helper()
	select {
	case v := <-c:
		return v
	case <-time.After(Patience):
		require.FailNow(t, "waited in vain")
		panic("unreachable")
	}
}

// A Logbook keeps the log, for tests that check which messages an operator receives.
type Logbook struct {
	Mu    sync.Mutex
	Lines []string // guarded by mu: level, message, key=value …
	Next  slog.Handler
	// Asked with each line whether they live, as a user's handler may: nothing is logged while a
	// worker holds its lock. Guarded by mu.
	Workers []*rebase.Worker
	others  []*Logbook // of the rigs that Another has returned; guarded by mu
}

func NewLogbook(t testing.TB) *Logbook { return &Logbook{Next: pgtest.Logger(t).Handler()} }

func (l *Logbook) Enabled(context.Context, slog.Level) bool { return true }

// WithAttrs drops the name of the schema, so that tests expect the same lines in each schema.
func (l *Logbook) WithAttrs([]slog.Attr) slog.Handler { return l }

func (l *Logbook) WithGroup(string) slog.Handler { panic("not needed: rebase logs with plain calls") }

func (l *Logbook) Handle(ctx context.Context, rec slog.Record) error {
	var b strings.Builder
	fmt.Fprintf(&b, "%s %s", rec.Level, rec.Message)
	rec.Attrs(func(a slog.Attr) bool {
		fmt.Fprintf(&b, " %s=%v", a.Key, a.Value)
		return true
	})
	l.Mu.Lock()
	l.Lines = append(l.Lines, b.String())
	workers := slices.Clone(l.Workers)
	l.Mu.Unlock()
	for _, w := range workers {
		_ = w.Live() // a worker that has ended returns an error
	}
	return l.Next.Handle(ctx, rec)
}

// Matching returns the lines that have all the parts. It first waits for the lines that the rig's workers have logged.
func (l *Logbook) Matching(parts ...string) []string {
	l.Mu.Lock()
	workers := slices.Clone(l.Workers)
	l.Mu.Unlock()
	for _, w := range workers {
		if run := bridge.CurrentRun(w); run != nil {
			run.Log.Flush(Patience)
		}
	}
	l.Mu.Lock()
	defer l.Mu.Unlock()
	return slices.DeleteFunc(slices.Clone(l.Lines), func(line string) bool {
		return slices.ContainsFunc(parts, func(p string) bool { return !strings.Contains(line, p) })
	})
}

// ErrBoom is a handler's ordinary failure.
var ErrBoom = errors.New("boom")

// Quiet is a logger for workers whose log no test checks.
func Quiet() *slog.Logger { return slog.New(slog.NewTextHandler(io.Discard, nil)) }

// NewWorker is a worker with one task.
func NewWorker(t testing.TB, pool *pgxpool.Pool, concurrency int, task string, h rebase.Handler, opts *rebase.TaskOptions) *rebase.Worker {
	t.Helper()
	w := rebase.NewWorker(rebase.New(pool, &rebase.Options{Logger: Quiet()}), &rebase.WorkerOptions{Concurrency: concurrency})
	w.Register(task, h, opts)
	return w
}

// Succeed is a handler that returns nil.
func Succeed(context.Context, *rebase.Job) error { return nil }

// Private is a rig on a server of its own, which may be stopped. Committed data
// survives an immediate stop.
func Private(t *testing.T) (*Rig, *pgserver.Server) {
	t.Helper()
	s := pgtest.Server(t, pgserver.Config{Settings: map[string]string{"synchronous_commit": "on", "shared_buffers": "32MB", "log_connections": "on"}})
	pool, err := otherschema.NewPool(t.Context(), s.URL("postgres"))
	require.NoError(t, err)
	t.Cleanup(pool.Close)
	r := NewRigOn(t, pool)
	require.NoError(t, r.Q.Migrate(t.Context()))
	return r, s
}

// A Feed enqueues jobs one after the other, whatever happens to the database.
type Feed struct {
	R      *Rig
	Cancel context.CancelFunc
	Done   sync.WaitGroup
	Ids    []int64 // those that were committed for sure
}

func (r *Rig) Feed(task string) *Feed {
	ctx, cancel := context.WithCancel(r.T.Context())
	f := &Feed{R: r, Cancel: cancel}
	q := r.Elsewhere(rebase.Gated)
	f.Done.Go(func() {
		for ctx.Err() == nil {
			if done, err := q.Enqueue(ctx, task, nil, nil); err == nil {
				f.Ids = append(f.Ids, done.ID)
			}
			Pause(2 * time.Millisecond)
		}
	})
	r.T.Cleanup(func() { cancel(); f.Done.Wait() })
	return f
}

// AllSucceed ends the feed and requires that each of its jobs succeeds, at the first
// attempt.
func (f *Feed) AllSucceed() {
	f.R.T.Helper()
	f.Cancel()
	f.Done.Wait()
	require.NotEmpty(f.R.T, f.Ids)
	f.R.Until(func() bool { return f.R.Count(`finished_at is null`) == 0 }, "all has ended")
	require.Equal(f.R.T, len(f.Ids), f.R.Count(`status = 'succeeded' and attempts = 1 and id = any($1)`, f.Ids))
	f.R.T.Logf("%d jobs", len(f.Ids))
}

// Back waits until the database answers.
func (r *Rig) Back() {
	r.T.Helper()
	r.Until(func() bool { return r.Pool.Ping(r.T.Context()) == nil }, "the database is back")
}

// OutageLines counts the log messages about an unavailable database, and those about its return.
func (r *Rig) OutageLines() (away, back int) {
	return len(r.Log.Matching("can't be reached")) + len(r.Log.Matching("refuses")), len(r.Log.Matching("the database is back"))
}

// ExecMode sends every statement's text, so that a proxy can distinguish them.
func ExecMode(c *pgxpool.Config) { c.ConnConfig.DefaultQueryExecMode = pgx.QueryExecModeExec }

// Refuse makes the table refuse updates to rows that match.
func (r *Rig) Refuse(where string) {
	r.Exec(`create function refuse() returns trigger language plpgsql as $$ begin raise exception 'refused by a trigger'; end $$`)
	r.Exec(`create trigger refuse before update on rebase.jobs for each row when (new.` + where + `) execute function refuse()`)
}

// Waits waits until a RunOnce has found something expired.
func (r *Rig) Waits() {
	r.T.Helper()
	r.Until(func() bool { return len(r.Log.Matching("INFO", "RunOnce found leases that have expired")) == 1 }, "it waits")
}

func UntilDone(ctx context.Context, _ *rebase.Job) error { <-ctx.Done(); return ctx.Err() }

func (r *Rig) Stats() *rebase.Stats {
	r.T.Helper()
	s, err := r.Q.Stats(r.T.Context())
	require.NoError(r.T, err)
	return s
}

// Listed returns the ids that the filter selects, in the order of the listing.
func (r *Rig) Listed(f rebase.Filter) []int64 {
	r.T.Helper()
	ids := []int64{}
	for job, err := range r.Q.Jobs(r.T.Context(), f) {
		require.NoError(r.T, err)
		ids = append(ids, job.ID)
	}
	return ids
}

// Due moves a schedule back, so that its next slot is the start of the minute that was the given number of
// minutes ago. If the next minute is near, it waits for it first, because that minute's slot could fire instead.
func (r *Rig) Due(id string, minutes int) {
	r.T.Helper()
	r.Until(func() bool { return Ask[bool](r, `select extract(second from clock_timestamp()) < 52`) }, "this minute lasts a while")
	r.Exec(`update rebase.schedules set next_slot = date_trunc('minute', now()) - $2 * interval '1 minute',
		next_run_at = date_trunc('minute', now()) - $2 * interval '1 minute' + run_offset where id = $1`, id, minutes)
}

// Fired fires what is due, by a worker that declares nothing.
func (r *Rig) Fired() {
	r.T.Helper()
	_, err := r.Worker(nil).RunOnce(r.T.Context())
	require.NoError(r.T, err)
}

var Update = flag.Bool("update", false, "write what is generated: docs/reference/cli.md and its pictures, the record of Explain's sentences, docs/reference/options.md, api/*.txt")

// The job that all sentences are about.
const Invoice = 4711

func (r *Rig) Cancel(reason string) {
	require.NoError(r.T, r.Q.Cancel(r.T.Context(), Invoice, reason))
}
