package sick

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgserver"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// A Service has three workers on a server of its own, which a test can stop or crash. Its jobs have one attempt. The
// workers do not listen, so no idle connection shows them a break.
type Service struct {
	*harness.Rig // an administrator's
	Server       *pgserver.Server
	failures     atomic.Int32
	back         chan struct{} // closed when the server works again
}

const (
	workers = 3
	slots   = 2
	jobs    = workers * slots
)

// LongQuery is the statement of each job's first run.
const LongQuery = `select pg_sleep(600)`

// NewService starts the server, and creates the queue.
func NewService(t *testing.T) *Service {
	server := pgtest.Server(t, pgserver.Config{Settings: map[string]string{"synchronous_commit": "on", "shared_buffers": "32MB"}})
	s := &Service{Server: server, back: make(chan struct{}), Rig: harness.NewRigOn(t, newPool(t, server.URL("postgres")))}
	require.NoError(t, s.Q.Migrate(t.Context()))
	return s
}

// Serve starts the workers on the pool. It returns when each slot has a job whose first run is in a long query.
func (s *Service) Serve(pool *pgxpool.Pool, exec func(ctx context.Context, statement string) error) {
	s.EnqueueMany("query", jobs, &rebase.EnqueueOptions{MaxAttempts: 1})
	for range workers {
		process := harness.NewRigOn(s.T, pool)
		w := process.Worker(&rebase.WorkerOptions{Concurrency: slots, PollOnly: true, PollInterval: 200 * time.Millisecond})
		w.Register("query", func(ctx context.Context, job *rebase.Job) error {
			if job.Runs > 1 {
				return exec(ctx, `select`)
			}
			err := exec(ctx, LongQuery)
			s.failures.Add(1)
			select { // a result that is recorded during the outage would give the worker more evidence
			case <-s.back:
			case <-ctx.Done():
			}
			return err
		}, nil)
		w.Register("slow", func(ctx context.Context, _ *rebase.Job) error {
			return exec(ctx, `set local statement_timeout = 10; select pg_sleep(60)`)
		}, nil)
		process.Start(w)
	}
	s.Until(func() bool { return len(s.Backends()) == jobs }, "all jobs are in their queries")
}

// Backends returns the server's processes that run the long queries.
func (s *Service) Backends() []int {
	return harness.List[int](s.Rig, `select pid from pg_stat_activity where wait_event = 'PgSleep'`)
}

// UntilAllHaveFailed waits for the end of the long queries.
func (s *Service) UntilAllHaveFailed() {
	s.Until(func() bool { return s.failures.Load() == jobs }, "the queries fail")
}

// RequireOnlyASlowQueryDies requires that the interrupted jobs succeed, and that the outage does not excuse a slow query.
func (s *Service) RequireOnlyASlowQueryDies() {
	s.Pool.Reset()
	s.Until(func() bool { return s.Pool.Ping(s.T.Context()) == nil }, "the server is back")
	close(s.back)
	s.Until(func() bool { return s.Count(`status in ('pending', 'running')`) == 0 }, "the jobs end")
	require.Empty(s.T, harness.List[string](s.Rig, `select last_error from rebase.jobs where status = 'failed'`))
	require.Equal(s.T, jobs, s.Count(`status = 'succeeded' and runs > 1`))

	slow := s.Ends(s.Enqueue("slow", &rebase.EnqueueOptions{MaxAttempts: 1}), rebase.StatusFailed)
	require.Contains(s.T, slow.LastError, "statement timeout")
	require.Equal(s.T, 1, slow.Runs)
}
