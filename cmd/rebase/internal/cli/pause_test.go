package cli_test

import (
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/cmd/rebase/internal/exit"
)

// The commands pause and resume for lanes and holds.

func TestPausingResumingAndEndingAHoldChangeNothingElse(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	d.enqueue("call", nil)
	d.ok("limit", "call", "--lane", "acme", "--slots", "2", "--rate", "1/min", "--burst", "3", "--reason", "slow; see 7", "--yes")
	limited := d.limits("call")
	d.exec(`update rebase.limits set held_until = now() + interval '1 hour'`)
	held := d.limits("call")

	for range 2 {
		require.Equal(t, result{0, "paused lane acme of task call\n", ""}, d.run("pause", "call", "--lane", "acme"))
		require.Regexp(t, `paused, 2 slots, 1/min, burst 3  paused by \S+; slow; see 7; a service`, d.ok("limit", "call"))
	}
	require.Equal(t, "resumed lane acme of task call\n", d.ok("resume", "call", "--lane", "acme"))
	require.Equal(t, held, d.limits("call"))

	require.JSONEq(t, `{"task": "call", "lane": "acme", "paused": true}`, d.ok("pause", "call", "--lane", "acme", "--json"))
	require.Equal(t, "task call was not on hold\n", d.ok("resume", "call", "--end-hold"))
	require.JSONEq(t, `{"task": "call", "lane": "acme", "hold_ended": true}`, d.ok("resume", "call", "--lane", "acme", "--end-hold", "--json"))
	require.Equal(t, "lane acne of task call was not paused\n", d.ok("resume", "call", "--lane", "acne"))
	require.Contains(t, d.ok("limit", "call", "--json"), `"paused":true`)
	require.Equal(t, result{0, "resumed lane acme of task call\n", ""}, d.run("resume", "call", "--lane", "acme"))
	require.Equal(t, limited, d.limits("call"))
}

func TestResumeNamesThePausesAndHoldsThatRemain(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	d.enqueue("call", &rebase.EnqueueOptions{Lane: "acme"})
	d.ok("pause", "call")
	d.ok("pause", "call", "--lane", "acme")
	require.Equal(t, "note: task call is still paused. To resume it:\n  rebase resume call\n", d.run("resume", "call", "--lane", "b").err)

	d.exec(`insert into rebase.limits (task, lane, held_until) select 'call', unnest(array['', 'b']), now() + interval '1 hour'`)
	d.until("the shell completes the lanes", func() bool { // a completion gives up on a busy machine
		return strings.HasPrefix(d.ok("__complete", "resume", "call", "--lane", ""), "acme\nb\n:")
	})
	notes := d.run("resume", "call").err
	require.Contains(t, notes, "lane acme of task call is still paused")
	require.Contains(t, notes, "lane b of task call is still on hold")
	for _, m := range regexp.MustCompile(`(?m)^  rebase (.*)`).FindAllStringSubmatch(notes, -1) {
		d.ok(strings.Fields(m[1])...)
	}
	require.Empty(t, d.limits("call"))
	require.Equal(t, result{0, "resumed task call\n", ""}, d.run("resume", "call"))

	d.exec(`insert into rebase.limits (task, lane, paused) select 'call', i::text, true from generate_series(1, 9) i`)
	notes = d.run("resume", "call").err
	require.Equal(t, 5, strings.Count(notes, "still paused"))
	require.Contains(t, notes, "To list them:\n  rebase limit call\n")
}

func TestPauseAndResumeRejectAnInvalidLane(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	for _, command := range []string{"pause call", "resume call", "resume call --end-hold"} {
		for _, lane := range []string{"", "\xff", strings.Repeat("l", 256)} {
			require.Contains(t, d.fails(exit.Usage, append(strings.Fields(command), "--lane", lane)...), "lane")
		}
	}
}

func TestLimitKeepsThePauseAndTheReasonOfALane(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	d.ok("limit", "call", "--lane", "acme", "--slots", "2", "--reason", "their plan", "--yes")
	d.ok("pause", "call", "--lane", "acme")
	require.Regexp(t, `after   paused, 3 slots \(paused by \S+; their plan\)\n`, d.ok("limit", "call", "--lane", "acme", "--slots", "3", "--yes"))
	require.Contains(t, d.ok("limit", "call", "--lane", "acme", "--remove", "--dry-run", "--json"), `"after":[{"lane":"acme","slots":null,"rate":null,"paused":true`)
	require.Regexp(t, `after   paused \(paused by \S+\)\n`, d.ok("limit", "call", "--lane", "acme", "--remove", "--yes"))

	require.Contains(t, d.fails(2, "limit", "call", "--lane", "acme ", "--slots", "1", "--yes"), "begins or ends with a blank")
	require.Contains(t, d.fails(2, "pause", "call", "--lane", " acme"), "begins or ends with a blank")
	require.Len(t, d.limits("call"), 1)
}
