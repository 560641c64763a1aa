package health_test

import (
	"cmp"
	"context"
	"encoding/json"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/health"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func TestMain(m *testing.M) { pgtest.Main(m) }

// A scene is a queue with real workers, in which a test lets time pass with SQL.
type scene struct {
	*harness.Rig
	t   *testing.T
	ctx context.Context
}

func newScene(t *testing.T) *scene {
	r := harness.NewRig(t)
	harness.AvoidClockBoundary()
	return sceneOn(t, r)
}

func sceneOn(t *testing.T, r *harness.Rig) *scene { return &scene{Rig: r, t: t, ctx: t.Context()} }

func (s *scene) must(err error) {
	s.t.Helper()
	require.NoError(s.t, err)
}

func (s *scene) verdict() *health.Report {
	s.t.Helper()
	report, err := health.Of(s.ctx, s.Q)
	s.must(err)
	for _, f := range report.Findings {
		runbookOf(s.t, f)
		require.LessOrEqual(s.t, len(strings.Fields(f.Next)), longestAdvice, f.Next)
	}
	return report
}

// Worker returns a worker that does not poll, so that each repair must also wake it.
func (s *scene) Worker(opts *rebase.WorkerOptions) *rebase.Worker {
	o := *cmp.Or(opts, new(rebase.WorkerOptions))
	o.PollInterval = harness.NoPolls
	return s.Rig.Worker(&o)
}

// finds waits until the verdict has exactly these kinds of findings. No regular heartbeat helps with that.
func (s *scene) finds(want ...health.Kind) *health.Report {
	s.t.Helper()
	s.SkipHeartbeats()
	for deadline := time.Now().Add(harness.Patience); ; harness.Pause(50 * time.Millisecond) {
		report := s.verdict()
		have := kinds(report)
		if slices.Equal(want, have) {
			return report
		}
		raw, _ := json.Marshal(report)
		require.True(s.t, time.Now().Before(deadline), "want %v, have %s", want, raw)
	}
}

func kinds(r *health.Report) (list []health.Kind) {
	for _, f := range r.Findings {
		list = append(list, f.Kind)
	}
	return list
}

// run starts a worker, and waits for its first heartbeat.
func (s *scene) run(w *rebase.Worker) *harness.Running {
	const workers = `select count(*)::int from rebase.workers`
	before := harness.Ask[int](s.Rig, workers)
	running := s.Start(w)
	s.Until(func() bool { return harness.Ask[int](s.Rig, workers) > before }, "the worker is alive")
	return running
}

// worker returns a worker that has no Timeout, retries after an hour, and does not wait for its handlers at the end of the test.
func (s *scene) worker(slots int, task string, h rebase.Handler, opts *rebase.TaskOptions) *rebase.Worker {
	w := s.Worker(&rebase.WorkerOptions{Concurrency: slots, Timeout: -1, ShutdownTimeout: 30 * time.Millisecond, Backoff: harness.At(time.Hour)})
	w.Register(task, h, opts)
	return w
}

// runOnce runs the due jobs, and leaves no row of the worker. A stall can make the worker's own deletion too late.
func (s *scene) runOnce(task string, h rebase.Handler, opts *rebase.TaskOptions) {
	w := s.Worker(&rebase.WorkerOptions{Concurrency: 4, Timeout: -1, Backoff: harness.At(time.Hour)})
	w.Register(task, h, opts)
	others := harness.Ask[[]string](s.Rig, `select array(select id from rebase.workers)`)
	_, err := w.RunOnce(s.ctx)
	s.must(err)
	s.Exec(`delete from rebase.workers where id <> all($1)`, others)
}

func (s *scene) serve(slots int, task string, h rebase.Handler, opts *rebase.TaskOptions) *harness.Running {
	return s.run(s.worker(slots, task, h, opts))
}

// due enqueues jobs that have been waiting for 16 minutes.
func (s *scene) due(task, lane string, n int) []int64 {
	ids := s.EnqueueMany(task, n, &rebase.EnqueueOptions{Lane: lane, RunAt: time.Now().Add(-16 * time.Minute)})
	s.Exec(`update rebase.jobs set created_at = created_at - interval '16 min' where id in (
		select id from rebase.jobs where id = any($1) for no key update skip locked)`, ids)
	return ids
}

// has waits until n jobs satisfy a condition.
func (s *scene) has(n int, where string) {
	s.t.Helper()
	s.Until(func() bool { return s.Count(where) == n }, "%d jobs have %s", n, where)
}

const started = `status = 'running' and started_at is not null`

// reported waits until a worker has stored the progress of n jobs within the last minute.
func (s *scene) reported(n int) {
	s.Until(func() bool {
		return harness.Ask[int](s.Rig, `select count(*)::int from rebase.details where (progress ->> 'at')::timestamptz > now() - interval '1 min'`) == n
	}, "the progress is stored")
}

// act performs the action of a finding, with nothing but its subject.
func (s *scene) act(f health.Finding) {
	s.t.Helper()
	var err error
	switch f.Action {
	case health.RetryJob:
		err = s.Q.Retry(s.ctx, f.Job)
	case health.CancelJob:
		err = s.Q.Cancel(s.ctx, f.Job, "")
	case health.RestartJob:
		err = s.Q.Restart(s.ctx, f.Job, 0)
	case health.Redrive:
		_, err = s.Q.Redrive(s.ctx, rebase.Filter{Task: f.Task, Lane: f.Lane}, 0)
	case health.RunRetries:
		_, err = s.Q.RunNow(s.ctx, rebase.Filter{Task: f.Task, Lane: f.Lane, WaitsFor: "retry"})
	case health.PauseTask:
		err = s.Q.PauseTask(s.ctx, f.Task)
	case health.ResumeTask:
		err = s.Q.ResumeTask(s.ctx, f.Task)
	case health.PauseLane:
		err = s.Q.PauseLane(s.ctx, f.Task, f.Lane)
	case health.ResumeLane:
		err = s.Q.ResumeLane(s.ctx, f.Task, f.Lane)
	case health.RemoveHold:
		s.must(s.Q.SetLimits(s.ctx, rebase.Limits{Task: f.Task, Lane: f.Lane}))
		_, err = s.Q.RunNow(s.ctx, rebase.Filter{IDs: rebase.IDs(f.Job)})
	case health.Unsubscribe:
		s.must(s.Q.Unsubscribe(s.ctx, f.Topic, f.Task))
		_, err = s.Q.CancelAll(s.ctx, rebase.Filter{Task: f.Task}, "")
	case health.DeleteSchedule:
		err = s.Q.DeleteSchedule(s.ctx, f.Schedule)
	default:
		require.Contains(s.t, f.Command, "from pg_stat_activity where pid", "the finding has neither an action nor a session")
		s.Exec(`select pg_terminate_backend(s.pid) from (` + strings.TrimSuffix(f.Command, ";") + `) s`)
	}
	s.must(err)
}

// hangsOnce returns a handler that hangs for the first n runs of any jobs.
func hangsOnce(n int) rebase.Handler {
	turns := make(chan struct{}, n)
	return func(ctx context.Context, job *rebase.Job) error {
		select {
		case turns <- struct{}{}:
			return harness.UntilDone(ctx, job)
		default:
			return nil
		}
	}
}

// failsOnce returns a handler that returns an error in the first run of each job.
func failsOnce(err func(*rebase.Job) error) rebase.Handler {
	return func(_ context.Context, job *rebase.Job) error {
		if job.Runs > 1 {
			return nil
		}
		return err(job)
	}
}
