package journal_test

// Guarantee 22: a fault while the worker reads or stores a job's version never lets a handler start without it.

import (
	"bytes"
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/bridge"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/internal/test/stepper"
	"github.com/rebasejobs/rebase/internal/test/wire"
)

// A spy is a tracer that calls a function before each statement.
type spy struct {
	wire.Counter
	before func(sql string)
}

func (s *spy) TraceQueryStart(ctx context.Context, _ *pgx.Conn, d pgx.TraceQueryStartData) context.Context {
	s.before(d.SQL)
	return ctx
}

func (s *spy) TraceBatchStart(ctx context.Context, _ *pgx.Conn, d pgx.TraceBatchStartData) context.Context {
	for _, q := range d.Batch.QueuedQueries {
		s.before(q.SQL)
	}
	return ctx
}

// beforeFirst configures a pool that calls f before its first call of the SQL function.
func beforeFirst(function string, f func()) func(*pgxpool.Config) {
	var once sync.Once
	return func(c *pgxpool.Config) {
		c.ConnConfig.Tracer = &spy{before: func(sql string) {
			if strings.Contains(sql, "."+function+"($") {
				once.Do(f)
			}
		}}
	}
}

// A versionedWorker reports the Job.Version of each call of its handler, which succeeds.
type versionedWorker struct {
	*rebase.Worker
	got chan int
}

func newVersionedWorker(r *harness.Rig, version int) versionedWorker {
	w := versionedWorker{r.Worker(&rebase.WorkerOptions{Backoff: harness.At(time.Hour)}), make(chan int, 10)}
	w.Register(task, func(_ context.Context, job *rebase.Job) error {
		w.got <- job.Version
		return nil
	}, &rebase.TaskOptions{Version: version})
	return w
}

func (v *versioned) awaitOutcome(outcome string) {
	v.T.Helper()
	v.Until(func() bool { return v.Count(`history -> -1 ->> 'outcome' = $1`, outcome) == 1 }, "a run has ended as %s", outcome)
}

func TestTheWriteOfAVersionOutlastsAnOutage(t *testing.T) {
	r := newRig(t)
	r.refuseSteps("53100")
	w := newVersionedWorker(r.Rig, 2)
	r.Start(w.Worker)
	r.Until(func() bool {
		return harness.Ask[int](r.Rig, `select last_value from refusals`) > 1 || len(r.Job(r.id).History) > 0
	}, "the write was refused")
	require.Empty(t, r.Job(r.id).History)
	require.Empty(t, w.got)
	r.Exec(`drop trigger refuse on rebase.steps`)
	require.Equal(t, 2, harness.Await(t, w.got))
	require.Equal(t, 1, r.Ends(r.id, succeeded).Runs)
}

func TestAVersionWhoseReplyIsLostIsWrittenAgain(t *testing.T) {
	pgtest.InCheck(t)
	r := newRig(t)
	far, proxy := r.BehindWith(harness.ExecMode)
	var dropped atomic.Bool
	proxy.DropReplies(func(sent []byte) bool {
		return bytes.Contains(sent, []byte(".store_version(")) && dropped.CompareAndSwap(false, true)
	})
	w := newVersionedWorker(far, 2)
	far.Start(w.Worker)
	r.Until(func() bool { return r.rows("rebase.steps") == 1 }, "the write is committed")
	proxy.Cut()
	require.Equal(t, 2, harness.Await(t, w.got))
	require.Equal(t, 1, r.Ends(r.id, succeeded).Runs)
}

func TestARejectedWriteOfAVersionFailsTheAttemptBeforeItsHandler(t *testing.T) {
	pgtest.InCheck(t)
	v := newVersioned(t)
	(&rig{Rig: v.Rig}).refuseSteps("P0001")
	require.Equal(t, notCalled, v.run(2, harness.Succeed))
	require.Contains(t, v.Job(v.id).LastError, "store the version")
	v.Exec(`drop trigger refuse on rebase.steps`)
	require.Equal(t, 2, v.run(2, harness.Succeed))
}

func TestNoHandlerStartsAfterItsAttemptHasEndedDuringTheWriteOfTheVersion(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	for outcome, end := range map[string]func(*harness.Rig, *rebase.Worker){
		"failed": func(r *harness.Rig, w *rebase.Worker) {
			harness.TimeOut(w)
			r.Logged(1, "attempt timed out")
		},
		"released": func(_ *harness.Rig, w *rebase.Worker) {
			d := bridge.CurrentRun(w).Dispatcher
			d.Stop()
			d.EndHandlers()
		},
	} {
		t.Run(outcome, func(t *testing.T) {
			v := newVersioned(t)
			lock := v.Begin(pgx.TxOptions{})
			require.NoError(t, second(lock.Exec(t.Context(), `lock table rebase.steps in share mode`)))
			w := newVersionedWorker(v.Rig, 2)
			running := v.Start(w.Worker)
			v.Until(func() bool {
				return harness.Ask[bool](v.Rig, `select exists (
					select from pg_stat_activity
					where datname = current_database() and wait_event_type = 'Lock' and query like '%store_version%')`)
			}, "the write waits")
			end(v.Rig, w.Worker)
			require.NoError(t, lock.Rollback(t.Context()))
			v.awaitOutcome(outcome)
			require.NoError(t, running.Stop())
			require.Empty(t, w.got)
			require.Contains(t, []int{2, 3}, v.run(3, harness.Succeed), "3 if the write was given up")
		})
	}
}

func TestAWorkerThatHasLostItsJobStoresNoVersion(t *testing.T) {
	v := newVersioned(t)
	takeJob := func() {
		v.Exec(`update rebase.jobs set run_at = now() + interval '1 h'`) // first, or the worker would claim the job again
		v.Lose(v.id)
	}
	w := newVersionedWorker(v.Another(beforeFirst("store_version", takeJob)), 2)
	require.NoError(t, second(w.RunOnce(t.Context())))
	require.Empty(t, harness.List[string](v.Rig, `select kind from rebase.steps`))
	require.Empty(t, w.got)
}

func TestAnOutageDuringTheReadOfTheVersionIsASetbackBeforeTheHandler(t *testing.T) {
	pgtest.InCheck(t)
	v := newVersioned(t)
	v.run(2, answering(rebase.Snooze(time.Hour)))
	v.Exec(`update rebase.jobs set run_at = now()`)
	var cut func()
	far, proxy := v.BehindWith(beforeFirst("read_path", func() { cut() }))
	cut = proxy.Cut
	w := newVersionedWorker(far, 3)
	running := far.Start(w.Worker)
	v.awaitOutcome("setback")
	require.NoError(t, running.Stop())
	require.Empty(t, w.got)
	require.Zero(t, v.Job(v.id).Attempts)
	require.Equal(t, 2, v.run(3, harness.Succeed))
}

func TestAJobThatCodeWithoutAVersionHasClaimedGetsVersion0IfItMayHaveStarted(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	for name, c := range map[string]struct {
		claim func(*versioned)
		want  int
	}{
		"prefetched, and given back": {want: 2, claim: func(v *versioned) {
			s := harness.NewStepper(v.T, v.Pool, nil, task)
			require.NoError(v.T, second(s.Claim(task, 1, true, false)))
			s.Release()
			require.NoError(v.T, s.Record())
		}},
		"prefetched by a worker that crashes": {want: 0, claim: func(v *versioned) {
			require.NoError(v.T, second(harness.NewStepper(v.T, v.Pool, nil, task).Claim(task, 1, true, false)))
			v.Expire()
			v.Reap()
		}},
		"a shutdown": {want: 0, claim: func(v *versioned) {
			started := make(chan struct{})
			w := v.Worker(nil)
			w.Register(task, func(ctx context.Context, job *rebase.Job) error {
				close(started)
				return harness.UntilDone(ctx, job)
			}, nil)
			running := v.Start(w)
			harness.Await(v.T, started)
			require.NoError(v.T, v.StopNow(w, running))
		}},
	} {
		t.Run(name, func(t *testing.T) {
			v := newVersioned(t)
			c.claim(v)
			require.Equal(t, 1, v.Job(v.id).Runs)
			require.Equal(t, c.want, v.run(2, harness.Succeed))
		})
	}
}

// crash lets a worker claim the job and die, before it has written its own row. That worker has the version for the job's
// task, and always has one for another task.
func (v *versioned) crash(version int, prefetched bool) {
	v.Exec(`update rebase.jobs set run_at = now(), attempts = 0`)
	w := v.Worker(nil)
	w.Register(task, harness.Succeed, &rebase.TaskOptions{Version: version})
	w.Register("another task", harness.Succeed, &rebase.TaskOptions{Version: 9})
	s := stepper.NewStepper(v.T.Context(), w)
	defer s.Close()
	isolated := v.Count(`crashes <> 0`) == 1
	holds, err := s.Claim(task, 1, prefetched && !isolated, isolated)
	require.NoError(v.T, err)
	require.Len(v.T, holds, 1)
	require.Zero(v.T, harness.Ask[int](v.Rig, `select count(*) from rebase.workers`))
	v.Expire()
	v.Reap()
}

// timeOutInFullPool lets the attempt of a worker with Version 2 end while it waits for a connection.
func (v *versioned) timeOutInFullPool() {
	v.Exec(`update rebase.jobs set run_at = now(), attempts = 0`)
	runs := v.Job(v.id).Runs
	busy := v.Another(func(c *pgxpool.Config) { c.MaxConns = 1 })
	conn, err := busy.Pool.Acquire(v.T.Context())
	require.NoError(v.T, err)
	defer conn.Release()
	w := busy.Worker(&rebase.WorkerOptions{Backoff: harness.At(time.Hour), Timeout: time.Millisecond})
	w.Register(task, harness.Succeed, &rebase.TaskOptions{Version: 2})
	require.NoError(v.T, second(w.RunOnce(v.T.Context())))
	require.Equal(v.T, 1, v.Count(`history -> -1 @> jsonb_build_object('outcome', 'failed', 'run', $1::int)`, runs+1))
	require.Zero(v.T, harness.Ask[int](v.Rig, `select count(*) from rebase.workers`))
}

// shutDownInFullPool is timeOutInFullPool for a shutdown.
func (v *versioned) shutDownInFullPool() {
	v.Exec(`update rebase.jobs set run_at = now(), attempts = 0`)
	busy := v.Another(func(c *pgxpool.Config) { c.MaxConns = 1 })
	conn, err := busy.Pool.Acquire(v.T.Context())
	require.NoError(v.T, err)
	defer conn.Release()
	w := busy.Worker(&rebase.WorkerOptions{ShutdownTimeout: harness.Patience})
	w.Register(task, harness.Succeed, &rebase.TaskOptions{Version: 2})
	running := busy.Start(w)
	v.Until(func() bool { return v.Status(v.id) == rebase.StatusRunning }, "the job is claimed")
	require.NoError(v.T, v.StopNow(w, running))
	v.Exec(`delete from rebase.workers`)
}

func TestARunOfCodeWithAVersionThatEndsBeforeItsHandlerDoesNotBeginTheJob(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	faults := map[string]func(*versioned){
		"a crash":                       func(v *versioned) { v.crash(2, false) },
		"a crash with a prefetched job": func(v *versioned) { v.crash(2, true) },
		"a timeout in a full pool":      (*versioned).timeOutInFullPool,
		"a shutdown in a full pool":     (*versioned).shutDownInFullPool,
	}
	pasts := map[string]struct {
		make func(*versioned)
		want int
	}{
		"new":                       {func(*versioned) {}, 3},
		"failed without a Version":  {func(v *versioned) { v.run(0, answering(harness.ErrBoom)) }, 0},
		"crashed without a Version": {func(v *versioned) { v.crash(0, true) }, 0},
	}
	for name, fault := range faults {
		for past, c := range pasts {
			t.Run(name+", "+past, func(t *testing.T) {
				v := newVersioned(t)
				c.make(v)
				fault(v)
				require.Equal(t, c.want, v.run(3, harness.Succeed))
			})
		}
	}
}

func TestEntriesThatTheHistoryHasDroppedStillDecideTheVersion(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	for first, want := range map[int]int{0: 0, 2: 3} {
		t.Run(fmt.Sprint("the first worker has Version ", first), func(t *testing.T) {
			v := newVersioned(t)
			v.crash(first, true)
			for range 20 {
				v.crash(2, true)
			}
			v.timeOutInFullPool()
			require.Equal(t, 3, v.Job(v.id).History[0].Run)
			require.Equal(t, want, v.run(3, harness.Succeed))
		})
	}
}

// The entries of operators, and those of schema version 31, have no marks.
func TestTheRowOfItsWorkerDecidesAboutAnEntryWithoutAMark(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	for limits, want := range map[string]int{`{"order": {"version": 2}}`: 3, `{"order": {"slots": 1}, "mail": {"version": 2}}`: 0} {
		t.Run(limits, func(t *testing.T) {
			v := newVersioned(t)
			v.crash(2, true)
			v.Exec(`update rebase.jobs set history = history #- '{0,unbegun}'`)
			v.Exec(`insert into rebase.workers (id, host, tasks, concurrency, lease, seen_at, limits)
				select locked_by, 'h', '{order}', 1, '5 min', now() - interval '30 min', $1::text::jsonb from rebase.jobs`, limits)
			require.Equal(t, want, v.run(3, harness.Succeed))
		})
	}
}

func TestAnEditDoesNotBeginAJobThatAWorkerHasGivenBack(t *testing.T) {
	v := newVersioned(t)
	v.Exec(`update rebase.jobs set runs = 1`)
	require.NoError(t, v.Q.Edit(t.Context(), v.id, rebase.Edit{Payload: 7}))
	require.Equal(t, 2, v.run(2, harness.Succeed))
}

// A run that ends with a wait has no entry in the history.
func TestAJobKeepsVersion0WhenAnEditForgetsItsOnlyWait(t *testing.T) {
	pgtest.InCheck(t)
	v := newVersioned(t)
	v.run(0, following("zz"))
	require.NoError(t, v.Q.Edit(t.Context(), v.id, rebase.Edit{ForgetSteps: []string{"zz"}}))
	require.Equal(t, 0, v.run(2, harness.Succeed))
}
