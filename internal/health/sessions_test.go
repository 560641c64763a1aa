package health_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/health"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// leavesOpen runs a statement in a transaction that stays open, and returns the pid of its session.
func (s *scene) leavesOpen(statement string) int {
	tx, err := s.Pool.Begin(s.ctx)
	s.must(err)
	s.t.Cleanup(func() { s.must(tx.Rollback(context.Background())) })
	_, err = tx.Exec(s.ctx, statement)
	s.must(err)
	return int(tx.Conn().PgConn().PID())
}

func TestASilentWorkersFindingNamesTheSessionThatHasLockedItsJob(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	for name, c := range map[string]struct {
		silent, uptime string
		named          bool
	}{
		"the lease has not ended":  {"2 min", "1 hour", false},
		"the lease has just ended": {"5 min 5 s", "1 hour", true},
		"the workers are young":    {"8 min", "0 s", true},
		"the workers are old":      {"8 min", "1 hour", true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newScene(t)
			s.killed(c.silent)
			s.Exec(`update rebase.workers set started_at = now() - $1::interval where id = 'new'`, c.uptime)
			job := harness.Ask[int64](s.Rig, `select id from rebase.jobs`)
			s.leavesOpen(`select pg_current_xact_id() from rebase.jobs`) // a bystander
			free := s.finds(health.KindWorkerSilent).Findings[0]
			require.NotContains(t, free.Sentence, "PostgreSQL process")
			require.Empty(t, free.Command)

			pid := s.leavesOpen(`update rebase.jobs set status = 'succeeded', fence = 0, finished_at = now()`)
			locked := s.finds(health.KindWorkerSilent).Findings[0]
			require.Equal(t, free.Level, locked.Level)
			require.Equal(t, free.Action, locked.Action)
			if !c.named {
				require.Equal(t, free.Next, locked.Next)
				return
			}
			require.Contains(t, locked.Sentence, fmt.Sprintf("Job %d of pdf was running", job))
			require.Contains(t, locked.Sentence, fmt.Sprintf("its row is locked by PostgreSQL process %d", pid))
			require.Contains(t, locked.Command, fmt.Sprintf("pid = %d;", pid))
			require.NotContains(t, locked.Next, "taking back")
			if locked.Action == health.Reclaim {
				require.Contains(t, locked.Next, health.ReclaimCondition)
			}
		})
	}
}

func TestTheHolderOfASnapshotIsNamedByItsPid(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := newScene(t)
	pid := s.leavesOpen(`select pg_current_xact_id()`)
	for _, c := range []struct {
		holder rebase.Horizon
		want   string
	}{
		{rebase.Horizon{Kind: "session", Holder: "client backend", PID: pid}, fmt.Sprintf("PostgreSQL process %d (client backend) has held", pid)},
		{rebase.Horizon{Kind: "session", Holder: "report", PID: pid}, fmt.Sprintf("PostgreSQL process %d (report) has held", pid)},
		{rebase.Horizon{Kind: "replication slot", Holder: "standby", PID: pid}, "The replication slot standby has held"},
	} {
		stats := s.Stats()
		c.holder.Since = stats.At.Add(-time.Hour)
		stats.Horizon = &c.holder
		report, err := health.Check(s.ctx, health.Operator(s.Q), stats)
		s.must(err)
		require.Equal(t, []health.Kind{health.KindSnapshot}, kinds(report))
		require.Contains(t, report.Findings[0].Sentence, c.want)
	}
}

func TestTheSlotOfALiveStandbyMustNotBeDropped(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := newScene(t)
	for pid, want := range map[int]string{0: "End the replication slot", 4711: "do not drop it. Find the oldest transaction on that standby"} {
		stats := s.Stats()
		stats.Horizon = &rebase.Horizon{Kind: "replication slot", Holder: "standby", PID: pid, XIDs: 2_000_000}
		report, err := health.Check(s.ctx, health.Operator(s.Q), stats)
		s.must(err)
		require.Contains(t, report.Findings[0].Next, want)
	}
}

// Each scrape of the metrics runs the check, and pg_locks copies all locks of the server.
func TestAChangeThatHasJustBeenMadeCausesNoReadOfTheLocks(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r, _ := harness.Private(t)
	r.Enqueue("post", &rebase.EnqueueOptions{Sequence: "account-7"})
	require.True(t, harness.Ask[bool](r, `select exists (select from rebase.nudges)`))
	r.OnLockRead(`raise 'pg_locks was read'`)
	_, err := health.Of(t.Context(), r.Q)
	require.NoError(t, err)
}
