package rebase

import (
	"cmp"
	"context"
	"errors"

	"github.com/rebasejobs/rebase/internal/payload"
	"github.com/rebasejobs/rebase/internal/schema"
	"github.com/rebasejobs/rebase/internal/store/details"
	"github.com/rebasejobs/rebase/internal/worker/journal"
)

// A job can outlive the code that began it. TaskOptions.Strict stops such a job, and Patched lets one handler serve the
// jobs of both versions. internal/worker/journal/path.go has their rules.

// ErrMismatch ends a run whose code does not fit the job's stored steps and waits; see [TaskOptions].Strict. The call
// that finds the mismatch returns it, and the handler's context ends. The handler's return value is then ignored.
var ErrMismatch = errors.New("rebase: the code does not fit the stored steps")

// Patched reports whether the job takes the new path of a change to its handler. It returns false if the job has already
// passed this point with the earlier code. All later runs get the same answer.
//
//	patched, err := job.Patched(ctx, "fraud check")
//	if err != nil {
//		return err
//	}
//	if patched {
//		// the new steps and waits
//	} else {
//		// the ones that they replace, if any
//	}
//
// The answer is the step "patched: NAME", so the name has 1 to 246 bytes. Like a wait, Patched must not run inside a
// step, or in parallel with one. It also works without [TaskOptions].Strict.
//
// The errors are those of [Step]. In a unit test without a worker, Patched returns true.
func (j *Job) Patched(ctx context.Context, name string) (bool, error) {
	if j == nil || j.run == nil {
		return true, nil
	}
	if !j.run.schema.Features().Paths {
		j.run.rereadFeatures(ctx)
	}
	s := j.journal()
	if !s.HasPath() {
		return false, j.run.w.q.lacks(schema.ForPaths)
	}
	key := details.Key{Name: journal.PatchStep + name}
	if reason := cmp.Or(payload.CheckText(name, 255-len(journal.PatchStep)), payload.CheckTask(name)); reason != "" {
		return false, Permanent(invalidStep(j.Task, key, "name", reason))
	}
	if err := s.CheckWait(ctx, key); err != nil {
		return false, err
	}
	return s.Patched(name, func(decide func(context.Context) (bool, error)) (bool, error) {
		return Step(ctx, j, key.Name, decide)
	})
}
