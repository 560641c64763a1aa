//go:build unix

package routine

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/faults/torture/record"
	"github.com/rebasejobs/rebase/internal/test/faults/torture/verdict"
)

// evidence is the input of the rules.
type evidence struct {
	notes []record.Note
	job   job
}

func (e *evidence) add(notes ...record.Note) { e.notes = append(e.notes, notes...) }

func callOf(name string) record.Note { return record.Note{Kind: called, Job: 1, Key: name + " 0"} }

// undoneSaga returns the evidence of a saga that has gone as planned.
func undoneSaga() *evidence {
	return &evidence{
		notes: []record.Note{callOf("quote"), callOf("debit"), callOf("ship"), callOf("ship"), callOf("refund")},
		job: job{ID: 1, Status: rebase.StatusFailed, Effects: []string{"debit 0", "refund 0"}, Script: script{
			Shape: saga,
			Stages: []stage{
				{{Name: "quote", Kind: step}},
				{{Name: "debit", Kind: stepTx}},
				{{Name: "ship", Kind: tryTx, Fails: 2, Doomed: true}},
				{{Name: "thank", Kind: step}},
			},
			Undo: []stage{{{Name: "refund", Kind: stepTx}}},
		}},
	}
}

func TestEachRuleFindsItsViolation(t *testing.T) {
	t.Parallel()
	late := record.Note{Kind: stopped, At: 2 * shutdownTimeout.Microseconds()}
	for name, c := range map[string]struct {
		change func(*evidence)
		rule   string // empty if the change is allowed
	}{
		"nothing":                    {func(*evidence) {}, ""},
		"a repeated step":            {func(e *evidence) { e.add(callOf("quote")) }, "calls"},
		"a skipped step":             {func(e *evidence) { e.notes = e.notes[1:] }, "calls"},
		"a try too many":             {func(e *evidence) { e.add(callOf("ship")) }, "calls"},
		"a repeated transaction":     {func(e *evidence) { e.add(callOf("debit")) }, ""},
		"a second commit":            {func(e *evidence) { e.job.Effects = append(e.job.Effects, "debit 0") }, "commits"},
		"a missing commit":           {func(e *evidence) { e.job.Effects = e.job.Effects[1:] }, "commits"},
		"the commit of a failed try": {func(e *evidence) { e.job.Effects = append(e.job.Effects, "ship 0") }, "commits"},
		"a step after the failure":   {func(e *evidence) { e.add(callOf("thank")) }, "ends"},
		"another status":             {func(e *evidence) { e.job.Status = rebase.StatusPending }, "ends"},
		"a lost job":                 {func(e *evidence) { e.add(record.Note{Kind: record.Enqueue, Job: 2}) }, "ends"},
		"a late stop":                {func(e *evidence) { e.add(late) }, "stops"},
		"a stop during a stall":      {func(e *evidence) { e.add(late, record.Note{Kind: record.Stall, At: late.At / 2}) }, ""},
		"a killed process":           {func(e *evidence) { e.add(record.Note{Kind: record.Exit, N: -1}) }, "stops"},
		"a wait in vain":             {func(e *evidence) { e.add(record.Note{Kind: record.Stuck}) }, "progress"},
	} {
		e := undoneSaga()
		c.change(e)
		var broken []string
		for _, v := range judge(e.notes, []job{e.job}, nil).Broken {
			if v.Rule != "coverage" { // the evidence has no events
				broken = append(broken, v.Rule)
			}
		}
		if c.rule == "" {
			require.Empty(t, broken, name)
		} else {
			require.Equal(t, []string{c.rule}, broken, name)
		}
	}
}

func TestOnlyAJobThatSucceedsWithHalfOfItsWorkBreaksTheRuleOfHalves(t *testing.T) {
	t.Parallel()
	run := func(text string) []record.Note {
		return []record.Note{{Kind: returned, Job: 1, Key: "import", Text: text}, {Kind: record.End, Job: 1, N: 1}}
	}
	breaks := func(notes []record.Note) bool {
		done := job{ID: 1, Status: rebase.StatusSucceeded, Script: script{Shape: importer}}
		return slices.ContainsFunc(judge(notes, []job{done}, nil).Broken, func(v verdict.Violation) bool { return v.Rule == "halves" })
	}
	require.True(t, breaks(run(halfDone)))
	require.False(t, breaks(append(run(halfDone), run("")...)))
}

func TestARunWhoseEventsMeetNoWorkFails(t *testing.T) {
	t.Parallel()
	var notes []record.Note
	for _, e := range events {
		notes = append(notes, record.Note{Kind: record.Fault, What: string(e), From: 10, At: 20})
	}
	notes = slices.Insert(notes, 0,
		record.Note{Kind: record.Begin, Task: string(loop), Run: 2, At: 1},
		record.Note{Kind: returned, Task: string(loop), What: string(step), At: 2},
		record.Note{Kind: record.End, Task: string(loop), At: 3})
	require.Len(t, judge(notes, nil, []string{"jobs"}).Broken, len(events)+1+len(shapes))
}
