// Package health gives the verdict on a queue: whether an operator has to act now, what is wrong, and the next step. The dashboard, the
// command line and the metrics all show this one verdict.
//
// Each check is one function that reads what it needs, and returns its findings. A check reads small tables, the running jobs, or a
// limited number of entries of an index. It treats a table that the schema lacks, or that the role cannot read, as empty. Jobs that wait on
// purpose are not a finding: those that are due later, parked, or under a rate.
//
// The module prom can be older than this one. The names that it uses are in api/internal_health.txt, and must not change.
//
// [Workers] and [CountDeliveries] read the state of each worker and of each endpoint of webhooks.
package health

import (
	"cmp"
	"context"
	"time"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/bridge"
	"github.com/rebasejobs/rebase/internal/schema"
	"github.com/rebasejobs/rebase/internal/selection"
)

// The times after which a state is a finding.
const (
	// patient is the time for which a task may have no worker, for example during a deployment.
	patient = time.Minute
	// behind is the time after which waiting jobs are worth a line.
	behind = 5 * time.Minute
	// stalled is the time after which an operator must act if no job starts or ends.
	stalled = 15 * time.Minute
)

// A Report describes a queue.
type Report struct {
	Level    Level     `json:"level"`
	Heading  string    `json:"headline"` // whether an operator has to act now
	At       time.Time `json:"at"`       // the time of the check, by the database's clock
	Findings []Finding `json:"findings"` // the worst first, and at most five of a kind

	Title string    `json:"-"` // Heading in two or three words
	Tasks []TaskRow `json:"-"` // ordered by name
	Empty bool      `json:"-"` // no worker has run, and no job or schedule was made
}

// checks are in the order of their findings within a level. A check that sets state.explained comes before those that read it.
var checks = []func(*state, context.Context) ([]Finding, error){
	(*state).unserved, (*state).rejected, (*state).hung, (*state).unreleased, (*state).haltedSchedules, (*state).blockedSchedules,
	(*state).blockedSequences, (*state).failedDependencies, (*state).deadLetters, (*state).notifications,
	(*state).holds, (*state).fullLanes, (*state).backlogs, (*state).endpoints, (*state).retries,
	(*state).silentWorkers, (*state).died, (*state).snapshot, (*state).pausedLanes, (*state).pausedTasks,
}

// Operator returns a reader from which nothing is hidden. Its Now is by this host's clock.
func Operator(q *rebase.Queue) *selection.Reader {
	pool, _ := bridge.Queue(q)
	return &selection.Reader{Queue: q, Pool: pool, Operator: "operator", Now: time.Now()}
}

// Of reports on a queue, and hides nothing.
func Of(ctx context.Context, q *rebase.Queue) (*Report, error) {
	s, err := q.Stats(ctx)
	if err != nil {
		return nil, err
	}
	return Check(ctx, Operator(q), s)
}

// Check reports on a queue with the statistics s. It reads the rest of the state with r. If ctx ends before everything
// was read, this is not an error, but a finding.
func Check(ctx context.Context, r *selection.Reader, s *rebase.Stats) (*Report, error) {
	st := stateOf(r, s)
	list, err := st.find(ctx)
	if err != nil {
		if !selection.TimedOut(ctx, err) {
			return nil, err
		}
		list = append(list, unchecked)
	}
	report := &Report{At: s.At.UTC(), Tasks: st.tasks()}
	report.conclude(list)
	if len(s.Tasks)+len(s.Workers)+len(s.Totals)+len(st.served) == 0 {
		empty, err := st.isEmpty(ctx)
		report.Empty = err == nil && empty
	}
	return report, nil
}

// find runs all checks, and returns the first error. It continues after ctx has ended, because some checks need only Stats.
func (st *state) find(ctx context.Context) (list []Finding, err error) {
	if err = st.complete(ctx); err == nil {
		st.access, err = schema.AccessOf(ctx, st.reader.Pool)
	}
	for _, check := range checks {
		if err != nil && !selection.TimedOut(ctx, err) {
			break
		}
		found, failure := check(st, ctx)
		list = append(list, found...)
		err = cmp.Or(err, failure)
	}
	return list, err
}
