package journal

import (
	"context"
	"slices"
	"sync"

	"github.com/rebasejobs/rebase/internal/payload"
	"github.com/rebasejobs/rebase/internal/store/details"
)

// A step that fails stores nothing. But before a run passes a barrier, it stores the names of the steps that have failed
// or are still running, which would otherwise look new in the next run. The job also keeps their failures, which
// replay.go returns to later runs.

// A failure is what the handler has got from the calls of one step in this run. Journal.mu guards it.
type failure struct {
	// causes returns the cause of each call; see cause.go. Only a barrier needs them, and the texts can be large.
	causes []func() string
	called bool // one of these errors was not replayed
	after  int  // the value of path.outcomes at the first such error
	fresh  bool // no barrier has followed the latest such error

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
	cancelled := ctx.Err() == context.Canceled
	cause := sync.OnceValue(func() string { return causeOf(err, cancelled) })
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.entries == nil { // the path could not be read
		return
	}
	f := s.path.failureOf(step)
	f.causes = append(f.causes[:min(len(f.causes), MaxSteps)], cause)
	if _, replayed := err.(*replayedError); replayed || s.path.replays(step) { // a cancelled context precedes the replay
		return
	}
	f.fresh = true
	if !f.called {
		f.called = true
		f.after = s.path.outcomes
	}
}

// causesOf returns the causes of a step's errors in this run. It calls the errors' methods, so it must run without the lock.
func (s *Journal) causesOf(step string) (causes []string) {
	s.mu.Lock()
	all := slices.Clone(s.path.failureOf(step).causes)
	s.mu.Unlock()
	for _, cause := range all {
		causes = append(causes, cause())
	}
	for n := len(causes); n > 1 && causes[n-1] == causes[n-2]; n-- { // the last cause applies to all further calls
		causes = causes[:n-1]
	}
	return causes
}

// unwritten returns the row for the failure of a step, unless the job has that row or needs none. A failure is kept only
// once, but a loop can add calls to it.
func (p *path) unwritten(step string, causes []string) (row details.Failure, ok bool) {
	f := p.failureOf(step)
	if !f.called || p.tolerated[step] && !f.kept {
		return row, false
	}
	row.Causes = causes
	row.Followed = f.written.Followed || p.outcomes > f.after
	return row, f.fresh || row.Followed != f.written.Followed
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
	failed := map[string][]string{}
	for _, step := range s.failedSteps() {
		failed[step] = s.causesOf(step)
	}
	rows := map[string]details.Failure{}
	s.mu.Lock()
	p := &s.path
	names = slices.DeleteFunc(names, func(name string) bool { return p.tolerated[name] || payload.CheckTask(name) != "" })
	for step, causes := range failed {
		if row, ok := p.unwritten(step, causes); ok && payload.CheckTask(step) == "" {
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
		p.failures[step].fresh = false
	}
	return nil
}
