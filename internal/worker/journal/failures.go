package journal

import (
	"context"
	"slices"

	"github.com/rebasejobs/rebase/internal/payload"
	"github.com/rebasejobs/rebase/internal/store/details"
)

// A step that fails stores nothing. But before a run passes a barrier, it stores the names of the steps that have failed
// or are still running, which would otherwise look new in the next run. The job also keeps their failures, which
// replay.go returns to later runs.

// A failure is what the handler has got from the calls of one step in this run. Journal.mu guards it.
type failure struct {
	causes []string // of each call; see cause.go
	called bool     // one of these errors was not replayed
	after  int      // the value of path.outcomes at the first such error

	kept    bool            // the job keeps the failure, because of this run or an earlier one
	written details.Failure // the content of its row
}

// failureOf returns the failure of a step, which is empty before the step's first error.
func (p *path) failureOf(step string) *failure {
	if p.failures[step] == nil {
		written, kept := p.kept[step]
		p.failures[step] = &failure{kept: kept, written: written}
	}
	return p.failures[step]
}

// noteFailure records an error that the handler gets from a step.
func (s *Journal) noteFailure(ctx context.Context, step string, err error) {
	// After a cancellation, a handler acts on the error of the sibling that has caused it. In a later run, this one can
	// come first.
	cause := causeOf(err, ctx.Err() == context.Canceled)
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.entries == nil { // the path could not be read
		return
	}
	f := s.path.failureOf(step)
	f.causes = append(f.causes[:min(len(f.causes), MaxSteps)], cause)
	if _, replayed := err.(*replayedError); !replayed && !f.called {
		f.called = true
		f.after = s.path.outcomes
	}
}

// unwritten returns the row for the failure of a step, unless the job has that row or needs none. A failure is kept only
// once, but a loop can add calls to it.
func (p *path) unwritten(step string) (row details.Failure, ok bool) {
	f := p.failureOf(step)
	if !f.called || p.tolerated[step] && !f.kept {
		return row, false
	}
	n := len(f.causes)
	for n > 1 && f.causes[n-1] == f.causes[n-2] { // the last cause applies to all further calls
		n--
	}
	row.Causes = slices.Clone(f.causes[:n])
	row.Followed = f.written.Followed || p.outcomes > f.after
	return row, row.Followed != f.written.Followed || !slices.Equal(row.Causes, f.written.Causes)
}

// failedSteps returns the steps whose errors the handler has got, unless the worker has caused these errors.
func (s *Journal) failedSteps() (failed []string) {
	if s.attempt.Handler.Err() != nil {
		return nil
	}
	for _, step := range s.faults.names(func(f fault) bool { return f.err != nil }) {
		if s.omissions.find(func(o omission) bool { return o.key == details.Key{Name: step} }) == nil {
			failed = append(failed, step)
		}
	}
	return failed
}

// tolerate stores the steps that have no values, if the call with the key is a barrier.
func (s *Journal) tolerate(ctx context.Context, key details.Key, call details.Call) error {
	if !isBarrier(key, call) {
		return nil
	}
	names := s.faults.names(func(fault) bool { return true })
	failed := s.failedSteps()
	rows := map[string]details.Failure{}
	s.mu.Lock()
	p := &s.path
	names = slices.DeleteFunc(names, func(name string) bool { return p.tolerated[name] || payload.CheckTask(name) != "" })
	for _, step := range failed {
		if row, ok := p.unwritten(step); ok && payload.CheckTask(step) == "" {
			rows[step] = row
		}
	}
	s.mu.Unlock()
	if len(names) == 0 && len(rows) == 0 {
		return nil
	}
	if err := s.written(ctx, key, s.db.Tolerate(ctx, names, rows)); err != nil {
		return s.omitIfOutage(ctx, key, err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, name := range names {
		p.tolerated[name] = true
	}
	for step, row := range rows {
		p.failures[step].kept = true
		p.failures[step].written = row
	}
	return nil
}
