package cli_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
)

// hanging starts job 1, whose first run hangs. Job 2 follows in its sequence, job 3 waits with After, and the task "undo" subscribes to
// its cancellation. The commands of the desk have the operator's role.
func hanging(t *testing.T) *desk {
	d := newDesk(t)
	d.env = map[string]string{"DATABASE_URL": d.urlAs(harness.Role(t, d.pool, "operator"))}
	d.exec(`insert into rebase.subscriptions (topic, task) values ('cancelled:book', 'undo')`)
	d.enqueue("book", &rebase.EnqueueOptions{Sequence: "s"})
	d.enqueue("book", &rebase.EnqueueOptions{Sequence: "s"})
	d.enqueue("book", &rebase.EnqueueOptions{After: []int64{1}})
	started := make(chan struct{})
	w := rebase.NewWorker(d.q, nil)
	w.Register("book", func(ctx context.Context, job *rebase.Job) error {
		if job.ID == 1 && job.Runs == 1 {
			close(started)
			select {
			case <-ctx.Done():
			case <-t.Context().Done():
			}
		}
		return nil
	}, nil)
	d.work(w)
	harness.Await(t, started)
	return d
}

func (d *desk) allSucceedInOrder() {
	d.t.Helper()
	d.until("all jobs succeed", func() bool { return d.count(`status = 'succeeded'`) == 3 })
	require.Equal(d.t, 3, d.count(`finished_at >= (select finished_at from rebase.jobs where id = 1)`))
	require.Zero(d.t, d.count(`task = 'undo'`))
}

// obey runs the commands that a refusal has printed.
func (d *desk) obey(refusal string) {
	d.t.Helper()
	require.Contains(d.t, refusal, "\n  rebase ")
	for line := range strings.Lines(refusal) {
		if command, ok := strings.CutPrefix(line, "  rebase "); ok {
			d.ok(strings.Fields(command)...)
		}
	}
}

func TestRestartKeepsTheOrderAndStartsNoCleanUp(t *testing.T) {
	t.Parallel()
	d := hanging(t)
	require.Contains(t, d.fails(4, "restart", "2"), "rebase show 2")
	require.Contains(t, d.fails(2, "restart", "1", "--delay", "4000d"), "delay")
	require.Contains(t, d.fails(2, "restart"), "no jobs are selected")
	require.Equal(t, "would restart job 1\n", d.ok("restart", "1", "--dry-run"))
	require.Equal(t, result{out: "restarted job 1\n"}, d.run("restart", "1"))
	d.allSucceedInOrder()
	require.Equal(t, 2, d.job(1).Runs)
}

func TestRestartWithAFilterSkipsLockedJobsAndDelaysTheOthers(t *testing.T) {
	t.Parallel()
	d := hanging(t)
	require.Contains(t, d.fails(5, "restart", "--task", "book"), "This will restart 1 job")
	release := harness.NewRigOn(t, d.pool).Hold(1)
	require.JSONEq(t, `{"matched":1,"restarted":0,"dry_run":false,"locked":1}`, d.ok("restart", "--task", "book", "--yes", "--json"))
	release()
	require.Equal(t, "restarted 1 of 1 job\n", d.ok("restart", "--task", "book", "--yes", "--delay", "2h"))
	require.Equal(t, 3, d.count(`status = 'pending' and run_at > now() + interval '1 hour'`))
	d.until("the worker has ended the old attempt", func() bool { return d.count(`id = 1 and locked_until is null`) == 1 })
	d.obey(d.fails(4, "restart", "1"))
	d.allSucceedInOrder()
}

func TestARunningJobIsMarkedOnlyWithForce(t *testing.T) {
	t.Parallel()
	d := hanging(t)
	require.Regexp(t, `interrupts job 1.*\n.*sequence comes next: 2\n.*After then ends: 3\n$`, d.run("mark-succeeded", "1", "--force", "--dry-run").err)
	d.obey(d.fails(4, "mark-succeeded", "1"))
	d.allSucceedInOrder()
	require.Equal(t, 1, d.job(1).Runs)
}

func TestAForcedMarkThatFailsNamesTheStateOfTheJob(t *testing.T) {
	t.Parallel()
	d := hanging(t)
	d.exec(`alter table rebase.jobs add check (status <> 'succeeded')`)
	require.Contains(t, d.fails(1, "mark-succeeded", "1", "--force"), "it is pending, and runs again in an hour")
	require.Equal(t, 3, d.count(`status = 'pending' and run_at > now() + interval '50 min'`))
}

func TestTheRefusalToMarkACancelledJobNamesCommandsThatWork(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	d.enqueue("-book", nil)
	d.ok("cancel", "1")
	d.obey(d.fails(4, "mark-succeeded", "1", "--force"))
	require.Equal(t, rebase.StatusSucceeded, d.job(1).Status)
	require.False(t, d.isPaused("-book"))
}

func TestCancelNamesItsEffectsAndAsksNothingForOneJob(t *testing.T) {
	t.Parallel()
	d := hanging(t)
	const notes = `note: this also cancels 1 job that can only run after a success: 3
note: this starts 1 job whose turn in a sequence comes next: 2
note: this enqueues 2 jobs of task "undo", which subscribes to cancellations
`
	require.Contains(t, d.fails(5, "cancel", "--status", "running"), notes)
	d.terminal = true
	require.Equal(t, result{out: "cancelled job 1\n", err: notes}, d.run("cancel", "1"))
}

func TestAnOperatorRepairsAJobOnANodeOfACluster(t *testing.T) {
	t.Parallel()
	eu, us := newDesk(t), hanging(t)
	eu.setNodes(eu.as("eu"), us.as("us"))
	eu.settled(0, "migrate")
	eu.setNodes("eu="+eu.urlAs(harness.Role(t, eu.pool, "operator")), "us="+us.env["DATABASE_URL"])
	require.Contains(t, eu.fails(2, "restart", "1"), "add --node")
	edit := []string{"--node", "us", "edit", "1", "--lane", "urgent", "--delay", "2h"}
	eu.obey(eu.fails(4, edit...))
	eu.ok(edit...)
	require.Equal(t, 1, us.count(`lane = 'urgent' and run_at > now() + interval '1 hour'`))
	eu.ok("--node", "us", "mark-succeeded", "1", "--force")
	us.allSucceedInOrder()
}

func TestEditMovesAJobInTimeAndBetweenLanes(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	d.enqueue("t", &rebase.EnqueueOptions{Lane: "a"})
	d.ok("edit", "1", "--run-at", "2100-03-01 12:00+01")
	require.Equal(t, time.Date(2100, 3, 1, 11, 0, 0, 0, time.UTC), d.job(1).RunAt.UTC())
	require.Equal(t, "a", d.job(1).Lane)
	for _, flags := range [][]string{
		{"--run-at", "soon"}, {"--run-at", ""}, {"--run-at", "0001-01-01"}, {"--run-at", "2100-01-01", "--delay", "1h"},
		{"--delay", "-1h"}, {"--lane", strings.Repeat("l", 1000)},
	} {
		require.Contains(t, d.fails(2, append([]string{"edit", "1", "7"}, flags...)...), flags[0])
	}
	require.Equal(t, result{out: "edited job 1\n"}, d.run("edit", "1", "--lane", "", "--delay", "0s"))
	require.Equal(t, 1, d.count(`lane = '' and run_at <= now() and payload = 'null'`))
}
