package cli_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// Scripts may rely on such input, so it keeps its meaning.
func TestDoubtfulInputGetsANote(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	for _, c := range []struct {
		note, out string
		args      []string
	}{
		{"--run-at is empty, so it is ignored", "enqueued job 1", []string{"enqueue", "a", "null", "--run-at", ""}},
		{"--key is empty, so it is ignored", "enqueued job 2", []string{"enqueue", "b", "null", "--key", ""}},
		{`--task occurs 2 times; only the last value applies, "b"`, "would cancel 1 job (b 1)", []string{"cancel", "--task", "a", "--task", "b", "--dry-run"}},
		{"--slots 010 is an octal number, and means 8. For 10, leave out the leading zero", "to 8 slots", []string{"limit", "a", "--slots", "010", "--dry-run"}},
		{"--timeout occurs 2 times", "ok: ", []string{"--timeout", "1min", "check", "--timeout", "2 minutes"}},
	} {
		r := d.run(c.args...)
		require.Zero(t, r.code, r.err)
		require.Contains(t, r.err, "note: "+c.note)
		require.Contains(t, r.out, c.out)
	}
	for _, args := range [][]string{{"--limit", "08"}, {"--task", "a", "--task", "a"}, {"--id", "1", "--id", "2"}, {"--status", "pending", "--status", "failed"}} {
		require.Empty(t, d.run(append([]string{"list"}, args...)...).err, args)
	}
	require.Equal(t, 2, d.count(`payload = 'null' and run_at <= now() and idempotency_key is null`))
}

func TestANoteDoesNotContainAnAddress(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	url := pgtest.URL(t, d.pool)
	r := d.run("list", "--database-url", "hush", "--database-url", url, "--task", "t", "--task", "password=hush")
	require.Equal(t, "note: --database-url occurs 2 times; only the last value applies\nnote: --task occurs 2 times; only the last value applies, (not shown)\n"+neverUsed+"no such jobs\n"+endedLeftOut, r.err)
}

func TestStatusesMayHaveCapitalsAndOneL(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	d.ended(1, "t", rebase.StatusFailed, time.Hour)
	d.ended(2, "t", rebase.StatusCancelled, time.Hour)
	require.Len(t, decode[row](t, d.ok("list", "--status", "FAILED, canceled", "--json")), 3)
	require.Equal(t, "deleted 2 jobs\n", d.ok("purge", "--older-than", "5min", "--status", "Canceled", "--yes"))
}
