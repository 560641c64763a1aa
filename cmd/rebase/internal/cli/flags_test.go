package cli_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// The variable of a script may be empty by mistake.
func TestAnEmptyFlagIsRefused(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	for _, args := range [][]string{
		{"enqueue", "t", "null", "--key"}, {"enqueue", "t", "null", "--run-at"}, {"enqueue", "t", "null", "--sequence"},
		{"enqueue", "t", "null", "--lane"}, {"enqueue", "t", "null", "--database-url"}, {"pause", "t", "--lane"},
		{"list", "--task"}, {"list", "--status"}, {"redrive", "--yes", "--task"}, {"cancel", "--yes", "--task", "t", "--cursor"},
		{"purge", "--older-than", "1d", "--yes", "--status"},
	} {
		require.Contains(t, d.fails(2, append(args, "")...), args[len(args)-1]+` "": needs a value`)
	}
	require.Zero(t, d.count("true"))
}

func TestAnEmptyFlagThatHasAMeaningIsAccepted(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	d.scheduled(2, "t", "")
	require.Len(t, decode[row](t, d.ok("list", "--json", "--cursor", "")), 2)
	d.ok("cancel", "1", "--reason", "")
	d.ok("mark-succeeded", "2", "--reason", "")
	d.ok("limit", "t", "--slots", "1", "--reason", "", "--yes")
}

func TestAFlagWithTwoValuesIsRefused(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	d.enqueue("b", nil)
	require.Contains(t, d.fails(2, "cancel", "--task", "a", "--task", "b", "--yes"), "--task occurs 2 times, but takes only one value")
	require.Contains(t, d.fails(2, "--timeout", "1min", "check", "--timeout", "2 minutes"), "--timeout occurs 2 times")
	require.NotContains(t, d.fails(2, "list", "--database-url", "hush", "--database-url", pgtest.URL(t, d.pool)+"hush"), "hush")
	for _, args := range [][]string{
		{"--task", "b", "--task", "b"}, {"--limit", "1", "--limit", "01"}, {"--id", "1", "--id", "2"}, {"--status", "pending", "--status", "failed"},
	} {
		require.Len(t, decode[row](t, d.ok(append([]string{"list", "--json"}, args...)...)), 1, args)
	}
}

func TestNumbersAreDecimal(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	for text, want := range map[string]string{"010": "to 10 slots", "08": "to 8 slots", "17\r": "to 17 slots"} {
		require.Contains(t, d.ok("limit", "a", "--slots", text, "--dry-run"), want)
	}
	for _, text := range []string{"0x10", "1,000", "1.5", ""} {
		require.Contains(t, d.fails(2, "limit", "a", "--slots", text, "--dry-run"), `for "--slots" flag: want a whole number`)
	}
}

func TestStatusesMayHaveCapitalsAndOneL(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	d.ended(1, "t", rebase.StatusFailed, time.Hour)
	d.ended(2, "t", rebase.StatusCancelled, time.Hour)
	require.Len(t, decode[row](t, d.ok("list", "--status", "FAILED, canceled", "--json")), 3)
	require.Equal(t, "deleted 2 jobs\n", d.ok("purge", "--older-than", "5min", "--status", "Canceled", "--yes"))
}
