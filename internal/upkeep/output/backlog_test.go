package output_test

// Guarantee 21: results wait for their text, and a worker whose text is behind starts no job. Each of these waits ends.

import (
	"context"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/bridge"
	"github.com/rebasejobs/rebase/internal/health"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

var largeLog = strings.Repeat("x", 900<<10)

func TestABacklogRunsAtTheRateAtWhichItsTextIsStored(t *testing.T) {
	pgtest.InRaceCheck(t)
	t.Parallel()
	const jobs = 10
	r := harness.NewRig(t)
	keepEnds(r)
	r.EnqueueMany("t", jobs, nil)
	var written, mostBehind int
	var longestMean time.Duration
	w := r.Worker(&rebase.WorkerOptions{Concurrency: 1, PollInterval: harness.NoPolls})
	w.Register("t", func(ctx context.Context, job *rebase.Job) error {
		mostBehind = max(mostBehind, written-harness.Ask[int](r, `select coalesce(sum(octet_length(text)), 0) from rebase.output`))
		written += len(largeLog)
		d := bridge.CurrentRun(w).Dispatcher
		d.Lock()
		longestMean = max(longestMean, d.Task("t").Mean)
		d.Unlock()
		return writes(largeLog)(ctx, job)
	}, nil)
	running := r.Start(w)
	r.Until(func() bool { return r.Count(`status = 'succeeded'`) == jobs }, "the backlog has run")
	require.NoError(t, running.Stop())
	require.Less(t, mostBehind, 4<<20)
	require.Greater(t, longestMean, 40*time.Millisecond, "claims count the time that the text needs")
	require.Equal(t, jobs, harness.Ask[int](r, `select count(*) from ends where length(text) = $1`, len(largeLog)))
}

// together returns a handler that calls h when n jobs run and start is closed.
func together(n int, start <-chan struct{}, h rebase.Handler) (handler rebase.Handler, running *sync.WaitGroup) {
	running = new(sync.WaitGroup)
	running.Add(n)
	return func(ctx context.Context, job *rebase.Job) error {
		running.Done()
		<-start
		return h(ctx, job)
	}, running
}

func TestTheTextOfLockedJobsDoesNotStopTheWorker(t *testing.T) {
	t.Parallel()
	pgtest.InCheck(t)
	const locked = 5
	r := harness.NewRig(t)
	r.EnqueueMany("locked", locked, nil)
	start := make(chan struct{})
	handler, running := together(locked, start, writes(largeLog))
	w := r.Worker(&rebase.WorkerOptions{Concurrency: locked})
	w.Register("locked", handler, nil)
	w.Register("other", writes("text"), nil)
	r.Start(w)
	running.Wait()
	lock := r.Begin(pgx.TxOptions{})
	_, err := lock.Exec(t.Context(), `select from rebase.jobs for update`)
	require.NoError(t, err)
	close(start)
	d := bridge.CurrentRun(w).Dispatcher
	r.Until(func() bool {
		d.Lock()
		defer d.Unlock()
		return d.RunningLocked() == 0
	}, "the handlers have returned")
	r.Ends(r.Enqueue("other", nil), rebase.StatusSucceeded)
	require.NoError(t, lock.Rollback(t.Context()))
}

func TestAResultStopsWaitingForTextThatBreaksEachConnection(t *testing.T) {
	t.Parallel()
	pgtest.InCheck(t)
	r := harness.NewRig(t)
	var breaks atomic.Bool
	breaks.Store(true)
	worker := r.TracingRounds(func(conn *pgx.Conn, round []*pgx.QueuedQuery) {
		if storesOutput(round) && breaks.Load() {
			_ = conn.PgConn().Conn().Close()
		}
	})
	id := r.Enqueue("t", nil)
	worker.Handle("t", nil, writes("text"))
	r.Ends(id, rebase.StatusSucceeded)
	breaks.Store(false)
	r.Until(func() bool { return textOf(stored(r, id)) == "text" }, "the text is stored later")
}

func TestAShutdownRecordsItsResultsEvenIfTheirTextTakesTooLong(t *testing.T) {
	t.Parallel()
	pgtest.InCheck(t)
	const jobs = 30
	r := harness.NewRig(t)
	r.Exec(`create function slow() returns trigger language plpgsql as $$ begin perform pg_sleep(0.03); return new; end $$;
		create trigger slow before insert on rebase.output for each row execute function slow()`)
	r.EnqueueMany("t", jobs, nil)
	start := make(chan struct{})
	handler, running := together(jobs, start, writes(largeLog))
	worker := r.Handle("t", &rebase.WorkerOptions{Concurrency: jobs, ShutdownTimeout: 21 * time.Second}, handler)
	running.Wait()
	close(start)
	require.NoError(t, worker.Stop())
	require.Equal(t, jobs, r.Count(`status = 'succeeded'`))
	r.Logged(1, "WARN", "stopped before it could store all text")
}

func TestAWorkerThatOutputSlowsWarnsAndGetsNoAdviceToAddSlots(t *testing.T) {
	t.Parallel()
	pgtest.InCheck(t)
	r := harness.NewRig(t)
	r.EnqueueMany("build", 200, nil)
	w := r.Worker(&rebase.WorkerOptions{Concurrency: 5})
	w.Register("build", writes(largeLog), &rebase.TaskOptions{Priority: 1})
	w.Register("mail", harness.Succeed, nil)
	began := time.Now()
	running := r.Start(w)
	r.Logged(1, "WARN", "more output than the worker can store", "task=build")
	r.EnqueueMany("mail", 5, &rebase.EnqueueOptions{RunAt: time.Now().Add(-7 * time.Minute)})
	r.Exec(`update rebase.jobs set created_at = run_at where task = 'mail'`)
	var f health.Finding
	r.UntilWithoutHeartbeats(func() bool {
		report, err := health.Of(t.Context(), r.Q)
		require.NoError(t, err)
		require.NotEmpty(t, report.Findings)
		f = report.Findings[0]
		return strings.Contains(f.Sentence, `jobs of task "build" write more output`)
	}, "the verdict names the output")
	require.Equal(t, "mail", f.Task)
	require.Contains(t, f.Next, "give it a low Concurrency")
	require.NotContains(t, f.Next, "raise")

	writer := bridge.CurrentRun(w).Output
	require.NoError(t, running.Stop()) // until then, only the recorder may call SlowedBy
	require.Equal(t, "build", writer.SlowedBy(began))
	require.Empty(t, writer.SlowedBy(time.Now().Add(time.Minute)), "the backlog has ended")
}
