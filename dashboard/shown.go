package dashboard

import (
	"context"
	"crypto/sha256"
	"fmt"
	"slices"
	"time"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/display/action"
	"github.com/rebasejobs/rebase/internal/pg"
)

// A form acts only on the state that its page has shown. It has the database's time of that page in the field "shown".
// For values that have no time of their own, its address has versions, such as slots-version. Before each action,
// requireShown compares both with the present state of the action's subject. A field that the operator has not changed
// is neither compared nor saved; see readTyped.

// An outdatedError refuses the action of a page that no longer shows the present state.
type outdatedError struct{ Text, Advice string }

func (e *outdatedError) Error() string { return e.Text }

// outdated returns the error for a change, such as "the job has changed".
func outdated(change string) error {
	return &outdatedError{"Nothing was changed: " + change + " since you opened the page", "Check the present state before you repeat the action."}
}

// A state describes the subject of an action as it is now.
type state struct {
	change  string         // see outdated
	changed bool           // after the time of the page
	values  map[string]any // by the name of their version
}

func versionOf(value any) string {
	if t, ok := value.(time.Time); ok {
		value = t.UnixMicro() // processes can have different time zones
	}
	sum := sha256.Sum256(fmt.Append(nil, value))
	return fmt.Sprintf("%x", sum[:8])
}

// requireShown returns an *outdatedError unless the page of the form has shown the state that read returns.
func (v *view) requireShown(ctx context.Context, read stateReader) error {
	if read == nil {
		return nil
	}
	s, err := read(v, ctx)
	if err != nil {
		return err
	}
	for name, value := range s.values {
		untouched := v.r.PostForm.Has(name) && !v.typed.Has(name)
		if version := v.Query.Get(name + "-version"); version != "" && !untouched && version != versionOf(value) {
			s.changed = true
		}
	}
	if s.changed {
		return outdated(s.change)
	}
	return nil
}

// stateSince returns a reader whose statement reports a change. Its arguments are parameters of the address, and then
// the time of the page.
func stateSince(change, sql string, params ...string) stateReader {
	return func(v *view, ctx context.Context) (state, error) {
		s := state{change: change}
		var args []any
		for _, name := range params {
			args = append(args, v.Query.Get(name))
		}
		err := v.Pool.Read(ctx, pg.Statement{SQL: sql, Args: append(args, v.shown), Rows: pg.Scan(&s.changed)})
		return s, err
	}
}

// jobState returns the function that reads the state of the job of the address, for an action.
func jobState(a *action.Action) stateReader {
	return func(v *view, ctx context.Context) (state, error) {
		_, err := v.unchanged(ctx, a, []int64{v.jobID()})
		return state{change: jobChanged}, err
	}
}

// explainedState is jobState for a reader that also compares the job's waits.
func (v *view) explainedState(ctx context.Context, a *action.Action) (s state, x *rebase.Explanation, err error) {
	if s, err = jobState(a)(v, ctx); err == nil {
		x, err = v.Queue.Explain(ctx, v.jobID())
	}
	return s, x, err
}

const jobChanged = "the job has changed"

// unchanged is requireShown for an action on jobs, which continues with those that have not changed. It returns them,
// or an error if there are none.
func (v *view) unchanged(ctx context.Context, a *action.Action, ids []int64) ([]int64, error) {
	changed, err := a.ChangedSince(ctx, v.Queue, ids, v.shown)
	rest := slices.DeleteFunc(slices.Clone(ids), changed.Has)
	switch {
	case err != nil, len(rest) > 0, len(ids) == 0:
		return rest, err
	case len(ids) == 1:
		return nil, outdated(jobChanged)
	}
	return nil, outdated("all these jobs have changed")
}
