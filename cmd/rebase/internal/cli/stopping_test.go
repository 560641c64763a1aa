package cli_test

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestStatsAndShowNameAWorkerThatShutsDown(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	d.enqueue("export", nil)
	d.exec(`insert into rebase.workers (id, host, tasks, concurrency, lease) values ('w', 'h', '{export}', 5, '5 min')`)
	require.NotContains(t, d.ok("stats"), "shutting down")
	d.exec(`insert into rebase.claims (token, locked_until, lease, worker, ids, ending) values (7, now() + interval '1 hour', '1 hour', 'w', '{9}', true)`)
	require.Regexp(t, `(?m)^w +h .* shutting down +export$`, d.ok("stats"))
	require.Contains(t, d.ok("show", "1"), "are shutting down")
}
