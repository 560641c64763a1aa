//go:build unix

// Package rules proves that a run kept the queue's promises, above all that no job was lost.
//
// Each rule is one promise: a function over the evidence that counts the items that it checked
// and reports the faults. A rule that checked nothing has proved nothing, so the counts are in the
// report. The evidence is the record of the run (package record), and no answer of the queue.
package rules

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/rebasejobs/rebase/internal/test/faults/torture/record"
	"github.com/rebasejobs/rebase/internal/test/faults/torture/verdict"
	"github.com/rebasejobs/rebase/internal/test/pgserver"
)

// A rule is one promise. Its name stands before each of its violations.
type rule struct {
	name  string
	judge func(*evidence)
	both  bool // after a failover the old primary's history is held against it, too
}

var rules = []rule{
	{"committed", (*evidence).committed, true},
	{"rows", (*evidence).rows, true},
	{"results", (*evidence).results, true},
	{"attempts", (*evidence).attempts, true},
	{"overlaps", (*evidence).overlaps, true},
	{"leases", (*evidence).leases, true},
	{"effects", (*evidence).effectsOnce, true},
	{"keys", (*evidence).keys, true},
	{"lanes", (*evidence).lanes, true},
	{"slots", (*evidence).slots, false},
	{"operations", (*evidence).operations, true},
	{"pauses", (*evidence).pauses, true},
	{"deletions", (*evidence).deletions, true},
	{"wakes", (*evidence).wakes, false},
	{"drains", (*evidence).drains, false},
	{"processes", (*evidence).exits, false},
	{"clock", (*evidence).clock, false},
	{record.Failover, (*evidence).failedOver, false},
}

// Names returns the names of the rules, in the order in which Check applies them.
func Names() []string {
	names := make([]string, len(rules))
	for i, r := range rules {
		names[i] = r.name
	}
	return names
}

// A Run is a run that has ended, and where its evidence is.
type Run struct {
	Dir        string           // of the record
	Visibility time.Duration    // the workers' visibility timeout
	LockFiles  bool             // the workers have lock files
	Keep       bool             // also report the story of a slow drain
	Server     *pgxpool.Pool    // a pool of the server; after a failover, of the new primary
	Old        *pgserver.Server // the primary that a failover has replaced, nil without
}

// Check gathers the evidence of a run and judges it.
func Check(ctx context.Context, r Run) (*verdict.Report, error) {
	e, err := r.gather(ctx)
	if err != nil {
		return nil, err
	}
	e.judge()
	return e.report, nil
}

// judge checks the evidence against all rules, and writes the stories of the jobs with violations.
func (e *evidence) judge() {
	for _, r := range rules {
		r.judge(e)
		if e.loss != nil && r.both {
			r.judge(e.loss.old)
		}
	}
	if e.loss != nil {
		for _, v := range e.loss.old.report.Broken {
			e.wrong(v.Rule, v.Job, "on the old primary: %s", v.Text)
		}
	}
	e.tell()
}

// wrong notes a broken promise.
func (e *evidence) wrong(rule string, job int64, format string, args ...any) {
	e.report.Broken = append(e.report.Broken, verdict.Violation{Rule: rule, Job: job, Text: fmt.Sprintf(format, args...)})
}

// looked counts an item that a rule has checked.
func (e *evidence) looked(rule string) { e.report.Counts[rule]++ }
