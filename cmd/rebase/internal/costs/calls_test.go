package costs_test

// Caps on what the table does not count: statements, and the plans that the server makes.

import (
	"context"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
)

// A session is a queue with one connection, which counts its statements except begin and commit, and its plans.
type session struct {
	*harness.Rig
	harness.RoundTracer
	statements, plans int
}

func newSession(t *testing.T) *session {
	s := new(session)
	s.RoundTracer = func(_ *pgx.Conn, round []*pgx.QueuedQuery) {
		for _, q := range round {
			s.count(q.SQL)
		}
	}
	s.Rig = harness.NewRig(t).Another(func(c *pgxpool.Config) {
		c.MaxConns = 1
		c.ConnConfig.Tracer = s
		c.ConnConfig.RuntimeParams["log_planner_stats"] = "on"
		c.ConnConfig.RuntimeParams["log_min_messages"] = "fatal"
		c.ConnConfig.RuntimeParams["client_min_messages"] = "log"
		c.ConnConfig.OnNotice = func(_ *pgconn.PgConn, n *pgconn.Notice) {
			if n.Message == "PLANNER STATISTICS" {
				s.plans++
			}
		}
	})
	s.StopAutovacuum()
	return s
}

func (s *session) TraceQueryStart(ctx context.Context, _ *pgx.Conn, d pgx.TraceQueryStartData) context.Context {
	s.count(d.SQL)
	return ctx
}

func (s *session) count(sql string) {
	if !strings.HasPrefix(sql, "begin") && sql != "commit" {
		s.statements++
	}
}

// buffers returns the number of buffers that the session has read so far, in the tables and their indexes.
func (s *session) buffers(tables ...string) int {
	s.Exec(`select pg_stat_force_next_flush()`)
	return harness.Ask[int](s.Rig, `
		select sum(heap_blks_read + heap_blks_hit + idx_blks_read + idx_blks_hit)::bigint from pg_statio_user_tables where relname = any($1)`, tables)
}

func TestAMigrateThatHasNothingToDoSendsSixStatements(t *testing.T) {
	t.Parallel()
	s := newSession(t)
	s.statements = 0
	require.NoError(t, s.Q.Migrate(t.Context()))
	require.Equal(t, 6, s.statements)
}

func TestCountOfABacklogSendsTwoStatements(t *testing.T) {
	t.Parallel()
	s := newSession(t)
	s.Exec(`insert into rebase.jobs (task, payload) select 't', '1' from generate_series(1, 60000)`)
	s.statements = 0
	counts, err := s.Q.Count(t.Context(), filter{Task: "t", Status: rebase.StatusPending})
	require.NoError(t, err)
	require.Equal(t, map[rebase.Status]int{rebase.StatusPending: 60_000}, counts)
	require.Equal(t, 2, s.statements)
}

// The session first plans for tables that are empty and analyzed, and must not scan them when they have grown.
func TestABulkOperationOnJobsWithKeysNeitherPlansNorScansForEachJob(t *testing.T) {
	t.Parallel()
	const jobs = 500
	cancel := func(s *session) (int, error) { return s.Q.CancelAll(t.Context(), filter{Task: "t"}, "") }
	deleteAll := func(s *session) (int, error) { return s.Q.DeleteAll(t.Context(), filter{Task: "t"}) }
	for name, operation := range map[string]func(*session) (int, error){"CancelAll": cancel, "DeleteAll": deleteAll} {
		t.Run(name, func(t *testing.T) {
			s := newSession(t)
			s.Exec(`vacuum analyze`)
			s.Exec(`select rebase.enqueue_for('t', 'first', '1 hour')`)
			_, err := operation(s)
			require.NoError(t, err)

			s.Exec(`
				insert into rebase.keys (task, key_hash, until) select 'other', int8send(i), now() + '1 hour' from generate_series(1, 5000) i;
				insert into rebase.steps (job, kind, name, n) select -i, 'signal', 'other', 0 from generate_series(1, 5000) i;
				insert into rebase.subscriptions (topic, task) select 'other' || i, 'other' from generate_series(1, 5000) i`)
			s.Exec(`select rebase.enqueue_for('t', i::text, '1 hour') from generate_series(1, $1::int) i`, jobs)
			tables := []string{"keys", "steps", "subscriptions"}
			before := s.buffers(tables...)
			s.plans = 0
			n, err := operation(s)
			require.NoError(t, err)
			require.Equal(t, jobs, n)
			require.Positive(t, s.plans)
			require.Less(t, s.plans, jobs/5)
			require.Less(t, s.buffers(tables...)-before, 12*jobs)
		})
	}
}
