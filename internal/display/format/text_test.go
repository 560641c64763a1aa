package format_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/display/format"
	"github.com/rebasejobs/rebase/internal/display/selection"
)

func TestAHeadlineIsTheFirstClause(t *testing.T) {
	t.Parallel()
	for sentence, want := range map[string][2]string{
		`is due in 5s`: {`is due in 5s`, ``},
		`is held by host:7; it waits; no worker is alive`:   {`is held by host:7`, `It waits. No worker is alive.`},
		`waits for "a; \"b: c"; its last step was "d; e"`:   {`waits for "a; \"b: c"`, `Its last step was "d; e".`},
		`failed for good: smtp: 550; no "mailbox`:           {`failed for good:`, `smtp: 550; no "mailbox`},
		`has been due; lane "a" is paused: ask ann; or bob`: {`has been due`, `Lane "a" is paused: ask ann; or bob`},
	} {
		first, rest := format.Headline(sentence)
		require.Equal(t, want, [2]string{first, rest})
	}
}

func TestErrorsAreCutBetweenWords(t *testing.T) {
	t.Parallel()
	const text = "the worker stopped renewing its lease: the process was killed, crashed or cut off, or an operator has reclaimed its jobs"
	words := append(strings.Fields(text), "[…]")
	for n := 20; n < len(text); n++ {
		require.Subset(t, words, strings.Fields(strings.TrimSuffix(format.Short(n, text), "…")))
		require.Subset(t, words, strings.Fields(selection.Ends(n, text)))
	}
	long := strings.Repeat("é", 100)
	require.Equal(t, "a "+long[:2*38]+"…", format.Short(40, "a "+long))
	require.Equal(t, long[:2*30]+" […] "+long[:2*30], selection.Ends(60, long))
}
