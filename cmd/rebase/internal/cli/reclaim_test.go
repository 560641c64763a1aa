package cli_test

import (
	"io"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/cmd/rebase/internal/cli"
	"github.com/rebasejobs/rebase/internal/test/harness"
)

// holder adds a worker that holds one job.
func (d *desk) holder(id, host, silence string) {
	harness.NewRigOn(d.t, d.pool).Claimed(d.enqueue("t", nil))
	d.exec(`update rebase.claims set worker = $1 where worker = 'w'`, id)
	d.exec(`insert into rebase.workers (id, host, tasks, concurrency, lease, seen_at) values ($1, $2, '{t}', 5, '1 hour', now() - $3::interval)`, id, host, silence)
}

func (d *desk) reclaimed() []string {
	return harness.List[string](harness.NewRigOn(d.t, d.pool), `select worker from rebase.claims where locked_until <= now()`)
}

func TestReclaimShowsTheLastSignOfLifeAndAsks(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	d.env = map[string]string{"DATABASE_URL": d.urlAs(harness.Role(t, d.pool, "operator"))}
	d.holder("old", "pod\x1b", "20 min")
	d.holder("new", "pod", "0 s")
	for _, args := range [][]string{{}, {""}, {"\xff"}, {"--host", ""}, {"old", "--host", "pod"}, {"old", "new"}} {
		d.fails(2, append([]string{"reclaim", "--yes"}, args...)...)
	}
	require.Contains(t, d.fails(3, "reclaim", "odl"), `no worker has the id "odl"`)
	require.Contains(t, d.fails(4, "reclaim", "--host", "pod", "--yes"), "leaves it out")
	require.Contains(t, d.fails(5, "reclaim", "new"), "still counts as alive")
	question := d.fails(5, "reclaim", "old")
	require.Regexp(t, `(?s)sign of life was 2\d min ago.*twice at the same time.*This will reclaim 1 job`, question)
	require.NotContains(t, question, "\x1b")
	require.Equal(t, "would reclaim 1 job of worker old\n", d.ok("reclaim", "old", "--dry-run"))
	require.Empty(t, d.reclaimed())
	require.Contains(t, d.ok("reclaim", "old", "--yes", "--json"), `"jobs":1,"dry_run":false`)
	require.Equal(t, []string{"old"}, d.reclaimed())
}

func TestAfterTheRestartOfASilentWorkersJobEachCommandNamesReclaim(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	d.holder("old", "pod", "20 min")
	d.holder("new", "pod", "0 s")
	d.exec(`update rebase.jobs j set locked_by = k.worker from rebase.claims k where k.token = j.fence`)
	require.Regexp(t, `note: job 1 waits for the lease of worker old, .*reclaim`, d.run("restart", "1").err)
	require.Equal(t, result{out: "restarted job 2\n"}, d.run("restart", "2"))
	require.Regexp(t, `(?s)waits until the lease of old ends.*if that worker is dead, reclaim it`, strings.Join(strings.Fields(d.ok("show", "1")), " "))
	require.NotContains(t, d.ok("show", "2"), "reclaim")
	require.Contains(t, d.run("health").out, "rebase reclaim --dry-run old")
	require.Equal(t, "would reclaim 1 job of worker old\n", d.ok("reclaim", "old", "--dry-run"))
	d.ok("reclaim", "old", "--yes")
	require.Equal(t, 1, d.count(`run_at <= now()`))
	require.NotContains(t, d.run("health").out, "reclaim")
}

// A lateYes calls its function, and then confirms.
type lateYes func()

func (f lateYes) Read(p []byte) (int, error) {
	f()
	return copy(p, "yes\n"), nil
}

func TestReclaimSparesAWorkerThatReturnsDuringTheQuestion(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	d.terminal = true
	d.holder("frozen", "pod", "2 min")
	var errs strings.Builder
	streams := d.streams(io.Discard, &errs)
	streams.In = lateYes(func() { d.exec(`update rebase.workers set seen_at = now()`) })
	require.Equal(t, 4, cli.Run(t.Context(), []string{"reclaim", "frozen"}, streams))
	require.Contains(t, errs.String(), "another heartbeat")
	require.Empty(t, d.reclaimed())
}

func TestReclaimFindsTheWorkersOfAHostOnAllNodesThatAreUp(t *testing.T) {
	t.Parallel()
	eu, us := newDesk(t), newDesk(t)
	eu.setNodes(eu.as("eu"), us.as("us"))
	eu.settled(0, "migrate")
	eu.exec(`grant usage on schema rebase_cluster to public; grant select on rebase_cluster.nodes to public`)
	eu.holder("a", "pod", "2 min")
	us.holder("b", "pod", "2 min")
	us.holder("successor", "pod", "-1 hour")
	us.holder("frozen", "other", "2 min")
	nodes := []string{"eu=" + eu.urlAs(harness.Role(t, eu.pool, "operator")), "us=" + us.urlAs(harness.Role(t, us.pool, "operator"))}
	eu.setNodes(nodes...)
	eu.settled(3, "reclaim", "c")
	require.Regexp(t, `^\{"node":"us","worker":"b",.*\n$`, eu.settled(0, "reclaim", "b", "--dry-run", "--json").out)
	require.Contains(t, eu.settled(5, "reclaim", "--host", "pod").err, "This will reclaim 2 jobs of 2 workers")
	eu.setNodes(append(nodes, eu.downAs("asia"))...)
	require.Contains(t, eu.settled(1, "reclaim", "--host", "pod", "--yes").err, "node asia: ")
	require.Equal(t, []string{"a"}, eu.reclaimed())
	require.Equal(t, []string{"b"}, us.reclaimed())
}

func TestShowDoesNotClaimThatTheLeaseOfAReclaimedJobHasExpired(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	d.enqueue("t", nil)
	d.exec(`update rebase.jobs set history = jsonb_build_array(jsonb_build_object('attempt', 1, 'run', 1, 'started_at', now(), 'ended_at', now(),
		'worker', 'old', 'outcome', 'crashed', 'error', 'lease expired at 2026-12-01T03:12:00Z'))`)
	text := d.ok("show", "1")
	require.Contains(t, text, "The worker died or was cut off, or an operator reclaimed its jobs.")
	require.NotContains(t, text, "lease expired")
	require.Contains(t, d.ok("show", "1", "--json"), `"error":"lease expired at 2026-12-01T03:12:00Z"`)
}
