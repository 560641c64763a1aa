// Package turns divides the room of a claim among tasks and lanes.
//
// The task that has waited longest comes first. The room of a task is divided among the lanes in its queue. Therefore neither a
// task nor a lane with many jobs delays the others.
//
// One batch, which is one statement, serves all tasks without limits. A task with limits has a counted batch of its own, if its
// lane queue is not empty.
package turns

import (
	"cmp"
	"slices"

	"github.com/rebasejobs/rebase/internal/claimer/stop"
)

const (
	// maxCounted is the number of counted batches in a claim. With more, each would bring too few jobs for its cost.
	maxCounted = 4
	// spareLanes is the number of lanes that a batch names in addition to those it has room for: other workers may have emptied some.
	spareLanes = 100
)

// A Task is the place of a task and of its lanes in the turns.
type Task struct {
	Name  string
	Lanes LaneQueue

	turn int64 // the value of Order.served when a claim last reached the task
}

// Compare orders tasks by their turns: the task that has waited longest comes first.
func Compare(a, b *Task) int { return cmp.Compare(a.turn, b.turn) }

// An Order counts the turns of the tasks.
type Order struct {
	served   int64 // tasks that claims have reached
	isolated int   // claims of isolated jobs
}

// Served moves a task to the end.
func (o *Order) Served(t *Task) {
	o.served++
	t.turn = o.served
}

// NextIsolated returns which of n tasks with isolated jobs has the turn.
func (o *Order) NextIsolated(n int) int { return o.isolated % n }

// ServedIsolated passes that turn on.
func (o *Order) ServedIsolated() { o.isolated++ }

// A Request is what a claim may take of one task.
type Request struct {
	Task     *Task
	Want     int         // the maximum number of jobs
	Counted  bool        // the task has limits
	LastStop stop.Reason // of the task's last claim
}

// A Room is the size of a claim.
type Room struct {
	Jobs  int  // the maximum number of jobs
	Free  int  // how many jobs can start immediately
	Named bool // a poll has found due jobs of all requested tasks
}

// Divide returns the batches of a claim. The requests must be in the order of their turns.
func Divide(requests []Request, room Room) (batches []*Batch) {
	groups := group(requests)
	left := room.Jobs
	for i, b := range groups {
		b.Wanted = min(b.Wanted, shareOf(groups, i, left, room.Named))
		if b.Wanted <= 0 {
			continue
		}
		left -= b.Wanted
		b.Ahead = b.Wanted > room.Free
		b.chooseLanes()
		batches = append(batches, b)
	}
	return batches
}

// IsolatedBatch returns the batch for one isolated job of the task.
func IsolatedBatch(t *Task) *Batch {
	part := Part{Request: Request{Task: t, Want: 1}, Queued: t.Lanes.Len()}
	return &Batch{Counted: true, Isolated: true, Wanted: 1, Parts: []Part{part}}
}

// group returns the batches in the order of their turns. The batch of the tasks without limits has the turn of its first task.
func group(requests []Request) (groups []*Batch) {
	plain := &Batch{}
	counted := 0
	for _, r := range requests {
		b := plain
		switch {
		case !r.Counted:
			r.Task.Lanes.guess()
		case r.Task.Lanes.Len() == 0 || counted == maxCounted:
			continue
		default:
			b = &Batch{Counted: true}
			counted++
		}
		if len(b.Parts) == 0 {
			groups = append(groups, b)
		}
		b.Parts = append(b.Parts, Part{Request: r, Queued: r.Task.Lanes.Len()})
		b.Wanted += r.Want
	}
	return groups
}

// shareOf returns the share of batch i in the room that is left. If the tasks without limits had no more jobs at their last claim, their
// batch asks only for one. With an equal share, it would halve each counted batch.
func shareOf(groups []*Batch, i, left int, named bool) int {
	asksForOne := func(b *Batch) bool { return len(groups) > 1 && !named && b.idle() }
	if asksForOne(groups[i]) {
		return min(left, 1)
	}
	shares := len(groups) - i
	if left > 1 && slices.ContainsFunc(groups[i:], asksForOne) {
		left--
		shares--
	}
	return (left + shares - 1) / shares
}
