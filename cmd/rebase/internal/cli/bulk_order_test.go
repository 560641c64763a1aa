package cli_test

// Commands that end jobs which wait for each other.

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestALaneWithALongSequenceEndsFromItsLastJob(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	d.exec(`select count(*) from rebase.enqueue_many((select jsonb_agg('{"task": "t", "lane": "l", "sequence": "s"}'::jsonb) from generate_series(1, 1100)))`)
	require.Equal(t, "cancelled 1,100 of 1,100 jobs\n", d.ok("cancel", "--lane", "l", "--yes"))
	require.True(t, d.job(1).FinishedAt.After(*d.job(1100).FinishedAt))
}

func TestCancelEndsTheJobsOfItsArgumentsBeforeThoseThatTheyWaitFor(t *testing.T) {
	t.Parallel()
	d := ordered(t)
	d.ok("enqueue", "t", "null")
	require.Equal(t, "cancelled job 5\ncancelled job 3\ncancelled job 2\ncancelled job 1\n", d.ok("cancel", "1", "2", "3", "5", "--yes"))
}

func TestALimitTakesTheLastJobsOfASequence(t *testing.T) {
	t.Parallel()
	for command, pending := range map[string][]string{"cancel": nil, "delete": {"--status", "pending"}} {
		d := newDesk(t)
		d.exec(`select count(*) from rebase.enqueue_many((select jsonb_agg('{"task": "t", "sequence": "s"}'::jsonb) from generate_series(1, 30)))`)
		args := append([]string{command, "--task", "t", "--limit", "10"}, pending...)
		require.Contains(t, d.ok(append(args, "--dry-run")...), "10 jobs")
		require.Contains(t, d.ok(append(args, "--yes")...), "10 of 10 jobs")
		for id := range int64(20) {
			require.Nil(t, d.job(id+1).FinishedAt, "%s: job %d", command, id+1)
		}
	}
}
