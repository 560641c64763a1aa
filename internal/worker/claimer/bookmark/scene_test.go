package bookmark_test

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func TestMain(m *testing.M) { pgtest.Main(m) }

// wakeGap is so long that a worker never begins to beat. The end of its beats would cause a survey.
const wakeGap = 275 * time.Millisecond

type options = rebase.EnqueueOptions

// A scene has the task "a", with a backlog in the paused lane "blocked". The job that could hide is in the lane "x".
type scene struct {
	*harness.Rig
	ctx    context.Context
	worker *harness.Sleeper // has a queue of its own
	woken  time.Time

	id       int64            // the job that the setup has made
	other    *rebase.Worker   // runs this job
	otherRun *harness.Running // of that worker
	outcome  chan error       // for that worker's handler
}

func newScene(t *testing.T) *scene { return sceneOn(harness.NewRig(t)) }

func sceneOn(r *harness.Rig) *scene {
	s := &scene{Rig: r, ctx: r.T.Context()}
	s.pause("blocked")
	s.fill(300, `'blocked'`, "-1 hour")
	return s
}

func (s *scene) ok(err error) {
	s.T.Helper()
	require.NoError(s.T, err)
}

// one requires that an operation has affected one job.
func (s *scene) one(n int, err error) {
	s.T.Helper()
	s.ok(err)
	require.Equal(s.T, 1, n)
}

// fill inserts n jobs that are due after an interval. lane is an SQL expression, in which i is the job's number.
func (s *scene) fill(n int, lane, interval string) {
	s.Exec(`insert into rebase.jobs (task, lane, run_at)
		select 'a', `+lane+`, now() + $2::text::interval from generate_series(1, $1::int) i`, n, interval)
}

func (s *scene) pause(lane string) {
	s.ok(s.Q.PauseLane(s.ctx, "a", lane))
}

// past is before the backlog, so that a poll of the newest due jobs does not reach it.
func past() time.Time { return time.Now().Add(-2 * time.Hour) }

func overdue(lane string) *options { return &options{Lane: lane, RunAt: past()} }

func (s *scene) start(r *harness.Rig) {
	s.worker = r.Drowsy(&rebase.WorkerOptions{PollInterval: harness.NoPolls}, "a")
}

func (s *scene) wake() {
	s.Exec(`select pg_notify('rebase_jobs', 't:a')`)
	s.woken = time.Now()
}

// pollUntil makes the worker poll, because only polls move a bookmark.
func (s *scene) pollUntil(what string, done func() bool) {
	s.T.Helper()
	s.Until(func() bool {
		if done() {
			return true
		}
		if time.Since(s.woken) > wakeGap {
			s.wake()
		}
		return false
	}, "%s", what)
}

// pollFor makes the worker poll for a time, and calls check again and again.
func (s *scene) pollFor(d time.Duration, check func()) {
	began := time.Now()
	s.pollUntil("the time has passed", func() bool {
		check()
		return time.Since(began) > d
	})
}

func (s *scene) now() time.Time { return harness.Ask[time.Time](s.Rig, `select now()`) }

// awaitBookmark waits until the worker trusts a bookmark that is newer than the call, and no survey is under way.
func (s *scene) awaitBookmark() {
	s.T.Helper()
	s.awaitBookmarkAfter(s.now())
}

func (s *scene) awaitBookmarkAfter(at time.Time) {
	s.T.Helper()
	s.pollUntil("the worker trusts a new bookmark", func() bool {
		return s.worker.BookmarkedAt("a").After(at) && s.worker.Asleep()
	})
}

// starts requires that the worker starts a job of the lane. It sends no wake-up, and the worker has no regular survey.
func (s *scene) starts(lane string) {
	s.T.Helper()
	id := harness.AwaitWithoutHeartbeats(s.worker.R, s.worker.Began)
	require.Equal(s.T, lane, s.Job(id).Lane)
}

// runElsewhere starts the due job on another worker. Its handler waits for s.outcome.
func (s *scene) runElsewhere() {
	s.outcome = make(chan error, 1)
	began := make(chan struct{}, 1)
	s.other = s.Worker(&rebase.WorkerOptions{Concurrency: 1, ShutdownTimeout: time.Hour, PollOnly: true})
	s.other.Register("a", func(ctx context.Context, _ *rebase.Job) error {
		began <- struct{}{}
		select {
		case err := <-s.outcome:
			return err
		case <-ctx.Done():
			return ctx.Err()
		case <-s.ctx.Done():
			return nil
		}
	}, nil)
	s.otherRun = s.Start(s.other)
	harness.Await(s.T, began)
}

// lastRunElsewhere is runElsewhere on a worker that claims no further job.
func (s *scene) lastRunElsewhere() {
	s.runElsewhere()
	s.otherRun.Cancel()
}

// slow returns a queue whose first transaction with this text has no id until the bookmark has passed its now().
func (s *scene) slow(text string) *rebase.Queue {
	tracer := &slowStart{scene: s, text: text}
	s.T.Cleanup(func() { require.True(s.T, tracer.done, "no transaction was slow") })
	return s.Another(func(c *pgxpool.Config) { c.ConnConfig.Tracer = tracer }).Q
}

type slowStart struct {
	*scene
	text string
	done bool
}

func (s *slowStart) TraceBatchStart(ctx context.Context, conn *pgx.Conn, data pgx.TraceBatchStartData) context.Context {
	matches := func(q *pgx.QueuedQuery) bool { return strings.Contains(q.SQL, s.text) }
	if !s.done && slices.ContainsFunc(data.Batch.QueuedQueries, matches) {
		s.done = true
		s.ok(conn.PgConn().Exec(ctx, "begin").Close()) // the round's own BEGIN then has no effect
		s.awaitBookmark()
	}
	return ctx
}

func (*slowStart) TraceQueryStart(ctx context.Context, _ *pgx.Conn, _ pgx.TraceQueryStartData) context.Context {
	return ctx
}
func (*slowStart) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData)     {}
func (*slowStart) TraceBatchQuery(context.Context, *pgx.Conn, pgx.TraceBatchQueryData) {}
func (*slowStart) TraceBatchEnd(context.Context, *pgx.Conn, pgx.TraceBatchEndData)     {}
