package journal_test

// Guarantee 22: each edit of edits_test.go is safe with a raised Version and a branch on Job.Version. Both releases
// leave jobs at each place, and then take turns. A job must end as with the release that began it alone.

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// hardEdits can end wrongly or stop with Patched and no Version.
var hardEdits = map[string]edit{
	"change both sides of a step": {old: ops(does("pack"), does("charge")), new: ops(does("reserve"), does("pack"), does("capture"))},
	"change both sides of a wait": {
		old: ops(awaits[int]("answer"), does("charge")), new: ops(does("authorize"), awaits[int]("answer"), does("capture")),
	},
	"replace a failing provider":        {old: ops(does("charge at the old bank")), new: ops(does("charge at the new bank"))},
	"add a step after a skipped wait":   {old: ops(insists), new: ops(insists, does("check"))},
	"patch both sides of a step":        patchedEdit(ops(does("pack"), does("charge")), does("reserve"), does("pack"), does("capture")),
	"patch both sides of a shared wait": patchedEdit(ops(awaits[int]("answer"), does("charge")), does("authorize"), awaits[int]("answer"), does("capture")),
}

// removedPatch needs a Version in both releases.
var removedPatch = edit{old: patchedEdit(nil, does("check")).new, new: ops(does("check")), patched: true}

// insists repeats a step after a pause. A run in which the step succeeds skips that wait.
func insists(ctx context.Context, r *editRun) error {
	for r.step(ctx, "pay", atEdit) != nil {
		if err := r.job.Sleep(ctx, "pause", time.Hour); err != nil {
			return err
		}
	}
	return nil
}

const raised = 2 // the Version of the new release

var newRelease = release{version: raised, edited: func(e edit, job *rebase.Job) []op {
	if job.Version >= raised || e.patched {
		return e.new
	}
	return e.old
}}

// A place is where a release leaves a job.
type place struct {
	name      string
	holds     standing
	signalled standing // the job has the signals of the stages before this one
	limit     int      // see editJob
}

var places = []place{
	{name: "in an earlier wait", holds: beforeEdit, signalled: beforeEdit},
	{name: "just before the edit", holds: newAlone, signalled: atEdit, limit: 1},
	{name: "in the edit", holds: atEdit, signalled: atEdit},
	{name: "after the edit's first call", holds: newAlone, signalled: pastEdit, limit: 2},
	{name: "in a later step", holds: pastEdit, signalled: pastEdit},
	{name: "in a later wait", holds: afterEdit, signalled: afterEdit},
}

var (
	notBegun = place{name: "not begun", holds: newAlone, signalled: beforeEdit}
	alone    = place{name: "alone", holds: newAlone, signalled: oldAlone}
)

// A placedJob is a job that a release begins.
type placedJob struct {
	*editJob
	edit    string
	place   place
	version int // of that release
}

// place enqueues a job for each edit and place.
func (s *editScene) place(version int, places ...place) (jobs []placedJob) {
	for name, e := range s.edits {
		for _, p := range places {
			j := s.enqueue(name, p.holds)
			j.limit = p.limit
			s.send(j, beforeEdit, p.signalled, e.signal)
			jobs = append(jobs, placedJob{j, name, p, version})
		}
	}
	return jobs
}

// fullEnding also has the effects that were only tried, because a call that fails may have had its effect.
func (s *editScene) fullEnding(j *editJob) string {
	return fmt.Sprintf("%s after trying %q", s.ending(j), sortedKeys(j.tried))
}

// endAlone returns a job of each edit that only this release has run.
func (s *editScene) endAlone(code release) map[string]*editJob {
	jobs := s.place(code.version, alone)
	s.work(code, true)
	byEdit := map[string]*editJob{}
	for _, j := range jobs {
		require.Equal(s.T, succeeded, s.Status(j.id), j.edit)
		require.Equal(s.T, j.sortedEffects(), slices.Compact(j.sortedEffects()), j.edit)
		byEdit[j.edit] = j.editJob
	}
	return byEdit
}

// takeTurn lets a release move each job by at most one op. It stops exactly the unfinished jobs of a higher Version.
func (s *editScene) takeTurn(code release, jobs []placedJob) {
	for _, j := range jobs {
		j.limit = j.begun + 1
	}
	s.workOnce(code, true)
	open := harness.List[int64](s.Rig, `select id from rebase.jobs where finished_at is null`)
	stopped := harness.List[int64](s.Rig, `
		select id from rebase.jobs where history -> -1 ->> 'outcome' = 'stopped' and (history -> -1 ->> 'run')::int = runs`)
	for _, j := range jobs {
		tooNew := j.version > code.version && slices.Contains(open, j.id)
		mayBePatched := s.edits[j.edit].patched && code.version < raised
		if tooNew || !mayBePatched {
			require.Equal(s.T, tooNew, slices.Contains(stopped, j.id), "Version %d stops %q, %s", code.version, j.edit, j.place.name)
		}
	}
}

func TestWithAVersionEachEditEndsAsWithTheCodeThatBeganTheJob(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	for i, deploy := range []struct{ name, turns string }{
		{"a plain deploy", "new new"},
		{"old and new workers in turn", "old new old new old new old"},
		{"a rollback that the new code follows", "new old old old old old"},
	} {
		for round := range harness.Rounds(1, 2) {
			old := release{edited: oldOps, version: (i + round) % raised}
			t.Run(fmt.Sprint(deploy.name, " from Version ", old.version), func(t *testing.T) {
				pgtest.InLongUnless(t, deploy.name != "a plain deploy") // the other two also end with the new release
				t.Parallel()
				var turns []release
				for name := range strings.FieldsSeq(deploy.turns) {
					turns = append(turns, map[string]release{"old": old, "new": newRelease}[name])
				}
				deployEdits(t, old, turns)
			})
		}
	}
}

func deployEdits(t *testing.T, old release, turns []release) {
	all := maps.Clone(edits)
	maps.Copy(all, hardEdits)
	if old.version > 0 {
		all["remove a patch"] = removedPatch
	}
	s := newEditScene(t, all)
	s.drops = true
	want := map[int]map[string]*editJob{old.version: s.endAlone(old), raised: s.endAlone(newRelease)}

	var jobs []placedJob
	for _, code := range []release{old, newRelease} {
		jobs = append(jobs, s.place(code.version, places...)...)
		s.work(code, false)
	}
	jobs = append(jobs, s.place(turns[0].version, notBegun)...)
	for _, j := range jobs {
		j.holds = newAlone
		s.send(j.editJob, j.place.signalled, oldAlone, all[j.edit].signal)
	}
	for _, code := range turns {
		s.takeTurn(code, jobs)
	}
	for _, j := range jobs {
		j.limit = 0
	}
	s.work(newRelease, true)

	var wrongs []error
	for _, j := range jobs {
		ending := s.fullEnding
		rights := []*editJob{want[j.version][j.edit]}
		if all[j.edit].patched { // a patch also reaches jobs under way, even after a failed step of the old path
			ending = s.ending
			rights = append(rights, want[raised][j.edit])
		}
		got := ending(j.editJob)
		if !slices.ContainsFunc(rights, func(right *editJob) bool { return ending(right) == got }) {
			wrongs = append(wrongs, fmt.Errorf("%s, Version %d, %s: want %s, got %s", j.edit, j.version, j.place.name, ending(rights[0]), got))
		}
	}
	t.Logf("%d of %d jobs of %d edits ended wrongly", len(wrongs), len(jobs), len(all))
	require.NoError(t, errors.Join(wrongs...))
}
