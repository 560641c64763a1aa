package progress

// The tables from which stories are drawn.

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/rebasejobs/rebase"
)

// features lists the areas. Each function returns the table for one story, and keeps its model of the area in local variables.
var features = []struct {
	name    string
	percent int // of the stories
	table   func() feature
}{
	{"jobs", 100, jobs},
	{"fleet", 100, fleet},
	{"lanes", 70, lanes},
	{"limits", 70, limits},
	{"priorities", 50, priorities},
	{"pauses", 40, pauses},
	{"delays", 50, delays},
	{"retries", 50, retries},
	{"schedules", 25, schedules}, // each slot wakes workers, which can hide a missing wake-up
	{"keys", 50, keys},
	{"families", 50, families},
	{"topics", 40, topics},
	{"order", 50, order},
	{"steps", 40, steps},
	{"cancellations", 30, cancellations},
	{"mailboxes", 30, mailboxes},
	{"operators", 60, operators},
	{"roles", 30, roles},
	{"expiry", 30, expiry},
}

// A feature describes what an area adds to a story. All fields are optional.
type feature struct {
	setup      func(*world)                         // before the first worker starts
	declare    func(*world, *rebase.Worker)         // for each worker
	options    func(*world, *rebase.EnqueueOptions) // for each job
	beforeOnce func(*world)                         // before RunOnce
	operations []operation
	endings    []ending

	// observe adds queries to those that read a view. All of them use one snapshot.
	observe func(*view, *pgx.Batch)
	// holds returns the reasons for which a pending job cannot start until another operation. It omits obstacles that end by
	// themselves, such as a short delay: the test waits until such a job has started.
	holds func(*world, *view, *job) []rebase.Reason
	// explains reports whether an explanation is true although its reason is not among the holds.
	explains func(*world, *view, *job, *rebase.Explanation) bool
	// awaits returns what must still happen before the queue is at rest, or "".
	awaits func(*world, *view) string
	// check compares the views at rest before and after a step.
	check func(w *world, before, after *view)
}

// An operation takes any number of steps with world.step.
type operation struct {
	weight int
	do     func(*world)
}

// An ending is a way in which a handler ends.
type ending struct {
	name string
	// timed reports that the ending makes a job due a moment later. RunOnce need not wait for that.
	timed   bool
	returns error
	// do, if not nil, runs instead. Any error except harness.ErrBoom and that of a wait fails the test.
	do func(context.Context, *rebase.Queue, *rebase.Job) error
}

// when returns the reason if the condition is true.
func when(condition bool, reason rebase.Reason) []rebase.Reason {
	if condition {
		return []rebase.Reason{reason}
	}
	return nil
}

// Every duration in a story either passes within a step, or outlasts the story.
const (
	moment  = 60 * time.Millisecond
	long    = time.Hour
	horizon = long / 2 // separates the two
)
