package cli_test

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func TestShowWithJSONPrintsWholeValues(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	id := d.enqueue("agent", nil)
	d.exec(`insert into rebase.steps (job, kind, name, n, at, value) values
		($1, 'step', 'small', 0, now() - interval '4 s', '"a"'),
		($1, 'step', 'reply', 0, now() - interval '3 s', to_json(repeat('b', 500000))),
		($1, 'wait', 'reply', 0, now() - interval '2 s', json_build_array(repeat('c', 2000))),
		($1, 'wait', 'reply', 1, now() - interval '1 s', json_build_array(repeat('d', 2000))),
		($1, 'signal', 'reply', 7, now(), to_json(repeat('e', 2000)))`, id)
	type step struct{ Value string }
	type job struct {
		ID             int64
		Steps, Signals []step
	}
	want := job{id, []step{{"a"}, {strings.Repeat("b", 500_000)}, {strings.Repeat("c", 2000)}, {strings.Repeat("d", 2000)}}, []step{{strings.Repeat("e", 2000)}}}
	var got job
	require.NoError(t, json.Unmarshal([]byte(d.ok("show", "--json", fmt.Sprint(id))), &got))
	require.Equal(t, want, got)
	require.Contains(t, d.ok("show", fmt.Sprint(id)), "(500,002 bytes)")
}

func TestLineEndingsAroundValuesAreIgnoredButArePartOfAName(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	id := fmt.Sprint(d.enqueue("mail", nil))
	d.enqueue("mail", nil)
	var cursor string
	for job, err := range d.q.Jobs(t.Context(), rebase.Filter{Status: rebase.StatusPending, Limit: 1}) {
		require.NoError(t, err)
		cursor = job.Cursor()
	}
	for flag, value := range map[string]string{
		"id": id, "family": id, "status": "pending", "waits-for": "signal", "limit": "1", "cursor": cursor,
		"created-after": "1h", "created-before": "2100-01-01", "timeout": "1m", "database-url": pgtest.URL(t, d.pool),
	} {
		list := func(text string) string { return d.ok("list", "--json", "--status", "pending", "--"+flag, text) }
		require.Equal(t, list(value), list(" "+value+"\r\n"), flag)
	}
	require.Empty(t, d.ok("list", "--json", "--task", "mail\r\n"))
	d.fails(2, "list", "--waits-for", "\n")
}

func TestShowMarksACutErrorOfTheHistoryAndPrintsTheWholeLastOne(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	id := fmt.Sprint(d.enqueue("mail", nil))
	d.exec(`select rebase.cancel(id, repeat('x', 600) || ' end') from rebase.jobs`)
	out := d.ok("show", id)
	require.Contains(t, out, "x…\n")
	require.Contains(t, out, "x end")
}
