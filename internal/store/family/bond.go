package family

import (
	"slices"
	"time"

	"github.com/rebasejobs/rebase/internal/store/details"
)

// This file decides whether a failed or cancelled child of Start gets a redrive. The rows of a parent cannot tell a
// refund from a note, so every step counts. The first row of the table that applies gives the advice, and bond_test.go
// runs each row.
//
//	row       what is stored about the parent                                               advice for the child
//	Orphaned  it is deleted, or has lost the step of the Start                              none
//	Reacted   it has got the failure, and has begun a step or a wait since                  none
//	Passed    its wait for the child has ended in another way, and it has begun one since   none
//	Finished  it has waited for the child, and has succeeded                                none
//	Holding   it has got the failure and has not ended, so it will continue with it         none
//	Needed    anything else: it has ended with the failure, or has not got it               redrive

// A Bond is a row of the table. It is zero if the job is no child of Start, or if its parent's steps were not read.
type Bond int

// The rows.
const (
	Orphaned Bond = iota + 1
	Reacted
	Passed
	Finished
	Holding
	Needed
)

// A Link is the bond between a child and its parent.
type Link struct {
	Parent, Child int64
	Bond          Bond
	Step          string // the first step or wait of Reacted and Passed; "" if its name is not stored
}

// A journal is the part of a parent's steps that concerns its children.
type journal struct {
	starts   map[int64][]entry // by child; a step that returns the id of a child cannot be told from an unmarked Start
	failures map[string]entry  // by the name of the step
	waits    map[int64]entry   // the latest Await or Select of each child
	forAll   []entry           // the calls of AwaitChildren, the oldest first
	acts     []entry           // the rows of rebase.acts, the oldest first
}

// An entry is a row of rebase.steps.
type entry struct {
	name string
	at   time.Time
	kept bool // of a failure: the parent has begun a step or a wait, which need not be stored
	open bool // of a wait
}

// judge returns the row for a child of the parent that has this journal and this status, and the step of its Link.
func (log *journal) judge(child int64, status string) (_ Bond, step string) {
	if len(log.starts[child]) == 0 { // Continue and Replace delete the steps
		return Orphaned, ""
	}
	failure, received := log.failureOf(child)
	wait, waited := log.waitFor(child)
	reaction := slices.IndexFunc(log.acts, func(a entry) bool { return !a.at.Before(failure.at) })
	sequel := slices.IndexFunc(log.acts, func(a entry) bool { return a.at.After(wait.at) })
	passed := !received && waited && !wait.open
	expected := received || waited
	switch {
	case received && reaction >= 0:
		return Reacted, log.acts[reaction].name
	case failure.kept:
		return Reacted, ""
	case passed && sequel >= 0:
		return Passed, log.acts[sequel].name
	case expected && status == succeeded:
		return Finished, ""
	case received && !isBroken(status):
		return Holding, ""
	}
	return Needed, ""
}

// failureOf returns the stored failure of the child. It stays if an operator retries the child alone.
func (log *journal) failureOf(child int64) (entry, bool) {
	for _, start := range log.starts[child] {
		if failure, ok := log.failures[details.ResultStep+start.name]; ok {
			return failure, true
		}
	}
	return entry{}, false
}

// waitFor returns the latest wait that names the child, or else the first AwaitChildren after its Start.
func (log *journal) waitFor(child int64) (entry, bool) {
	if wait, ok := log.waits[child]; ok {
		return wait, true
	}
	i := slices.IndexFunc(log.forAll, func(w entry) bool { return w.at.After(log.starts[child][0].at) })
	if i < 0 {
		return entry{}, false
	}
	return log.forAll[i], true
}
