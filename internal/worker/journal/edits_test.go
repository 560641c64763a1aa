package journal_test

// Guarantee 22: the table of changes in docs/reference/workflows.md. Each edit meets jobs before it, at it, past
// it and after it. A job ends rightly if it ends as with one of the two versions alone.

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// An op is a part of a handler.
type op func(context.Context, *editRun) error

// An edit replaces a part of a handler. want has the result for a job at, past and after it.
type edit struct {
	old, new []op
	want     string
	signal   string // that only the new code awaits
	patched  bool   // the new or the old code calls Patched
}

type (
	fieldA  struct{ A int }
	fieldB  struct{ B int }
	fieldAB struct{ A, B int }
)

var edits = map[string]edit{
	"add a step":    {new: ops(does("check")), want: "right right stops"},
	"rename a step": {old: ops(does("charge")), new: ops(does("pay")), want: "right wrong stops"},
	"remove a step": {old: ops(does("charge")), want: "right right right"},
	"reorder steps": {old: ops(does("a"), does("b")), new: ops(does("b"), does("a")), want: "right right right"},

	"add a field":    {old: ops(reads(fieldA{1})), new: ops(reads(fieldAB{1, 2})), want: "right wrong wrong"},
	"rename a field": {old: ops(reads(fieldA{1})), new: ops(reads(fieldB{1})), want: "right wrong wrong"},
	"remove a field": {old: ops(reads(fieldAB{1, 2})), new: ops(reads(fieldA{1})), want: "right right right"},
	"change a type":  {old: ops(reads("r-1")), new: ops(reads(fieldA{1})), want: "right stops stops"},

	"Try to Step":        {old: ops(tries(nil)), new: ops(does("charge")), want: "right right right"},
	"failed Try to Step": {old: ops(tries(rebase.Permanent(harness.ErrBoom))), new: ops(does("charge")), want: "right stops stops"},

	"add a wait":       {new: ops(naps("cool off")), want: "right right stops"},
	"remove a wait":    {old: ops(awaits[int]("answer")), want: "stops stops right"},
	"rename a wait":    {old: ops(awaits[int]("answer")), new: ops(awaits[int]("verdict")), signal: "verdict", want: "stops stops stops"},
	"change a timeout": {old: ops(awaits[int]("answer")), new: ops(awaitsFor[int]("answer", 2*time.Hour)), want: "right right right"},
	"change a signal's type": {
		old: ops(awaits[int]("large")), new: ops(awaits[uint8]("large")), want: "stops stops stops",
	},
	"Sleep to Await": {old: ops(naps("verdict")), new: ops(awaits[int]("verdict")), signal: "verdict", want: "stops stops stops"},
	"add a wait of the same name": {
		old: ops(awaits[int]("answer"), naps("pause")), new: ops(awaits[int]("answer"), awaits[int]("answer"), naps("pause")),
		want: "right stops stops",
	},
	"remove a wait of the same name": {
		old: ops(awaits[int]("answer"), awaits[int]("answer")), new: ops(awaits[int]("answer")), want: "right stops stops",
	},

	"Await to Select":            {old: ops(awaits[int]("answer")), new: ops(chooses("reply", "answer", "other")), want: "stops stops stops"},
	"Await to Select, same name": {old: ops(awaits[int]("answer")), new: ops(chooses("answer", "answer", "other")), want: "stops stops stops"},
	"Select to Await, same name": {old: ops(chooses("answer", "answer", "other")), new: ops(awaits[int]("answer")), want: "stops stops stops"},
	"add a case":                 {old: ops(chooses("reply", "answer")), new: ops(chooses("reply", "answer", "other")), want: "right right right"},
	"remove the chosen case": {
		old: ops(chooses("reply", "answer", "verdict")), new: ops(chooses("reply", "verdict")), signal: "verdict", want: "right stops stops",
	},

	"Step without a value to Call": {old: ops(reads[any](nil)), new: ops(charges), want: "right stops stops"},
	"Step with an object to Call":  {old: ops(reads(fieldA{1})), new: ops(charges), want: "right stops stops"},
	"Step with a job's id to Call": {old: ops(reads(1)), new: ops(charges), want: "right stops stops"},
	"Step with a number to Call":   {old: ops(reads(99_999)), new: ops(charges), want: "right stops stops"},
	"Call to Step":                 {old: ops(charges), new: ops(reads(1)), want: "stops stops stops"},

	"add a step behind Patched":      patchedEdit(nil, does("check")),
	"rename a step behind Patched":   patchedEdit(ops(does("charge")), does("pay")),
	"add a wait behind Patched":      patchedEdit(nil, naps("cool off")),
	"Await to Select behind Patched": patchedEdit(ops(awaits[int]("answer")), chooses("reply", "answer", "other")),
	"Step to Call behind Patched":    patchedEdit(ops(reads(1)), charges),
}

func ops(all ...op) []op { return all }

func patchedEdit(old []op, new ...op) edit {
	branch := func(ctx context.Context, r *editRun) error {
		patched, err := r.job.Patched(ctx, "change")
		switch {
		case err != nil:
			return err
		case patched:
			return r.do(ctx, new)
		}
		return r.do(ctx, old)
	}
	return edit{old: old, new: ops(branch), want: "right right right", patched: true}
}

// A standing is how far a job comes before the deploy.
type standing int

const (
	beforeEdit standing = iota // in an earlier wait
	atEdit                     // in the edited wait, or after a failure of the edited step
	pastEdit                   // in the backoff of a later step
	afterEdit                  // in the next wait
	oldAlone
	newAlone
)

// An editJob is a job of an edit.
type editJob struct {
	id      int64
	mu      sync.Mutex // guards the following fields
	holds   standing
	effects []string
	tried   map[string]bool // the effects, and those that have failed
	begun   int             // the most ops that a run has begun
	limit   int             // a run fails instead of beginning more ops; if zero, there is no limit
}

// begin reports whether a run may begin its nth op.
func (j *editJob) begin(n int) bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.limit > 0 && n > j.limit {
		return false
	}
	j.begun = max(j.begun, n)
	return true
}

func (j *editJob) heldAt(s standing) bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.holds == s
}

func (j *editJob) sortedEffects() []string {
	j.mu.Lock()
	defer j.mu.Unlock()
	return slices.Sorted(slices.Values(j.effects))
}

// An editRun is one run of such a job.
type editRun struct {
	*editJob
	job  *rebase.Job
	seen []any
	ops  int // that the run has begun
}

func (r *editRun) do(ctx context.Context, all []op) error {
	for _, o := range all {
		r.ops++
		if !r.begin(r.ops) {
			return harness.ErrBoom
		}
		if err := o(ctx, r); err != nil {
			return err
		}
	}
	return nil
}

func (r *editRun) try(name string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.tried[name] = true
}

// effect fails while the job is held at the standing.
func (r *editRun) effect(name string, failsAt standing) error {
	r.try(name)
	if r.heldAt(failsAt) {
		return harness.ErrBoom
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.effects = append(r.effects, name)
	return nil
}

func (r *editRun) step(ctx context.Context, name string, failsAt standing) error {
	return second(rebase.Step(ctx, r.job, name, func(context.Context) (int, error) { return 1, r.effect(name, failsAt) }))
}

func (r *editRun) handle(ctx context.Context, edited []op) error {
	if err := r.do(ctx, slices.Concat(ops(awaits[int]("start")), edited)); err != nil {
		return err
	}
	if r.heldAt(atEdit) { // the edit adds something here
		return harness.ErrBoom
	}
	return r.do(ctx, ops(later, awaits[int]("end"), finishesEdit))
}

func later(ctx context.Context, r *editRun) error { return r.step(ctx, "later", pastEdit) }

func finishesEdit(ctx context.Context, r *editRun) error {
	return r.step(ctx, fmt.Sprintf("finish with %+v", r.seen), beforeEdit)
}

func does(name string) op {
	return func(ctx context.Context, r *editRun) error { return r.step(ctx, name, atEdit) }
}

func reads[T any](value T) op {
	return func(ctx context.Context, r *editRun) error {
		v, err := rebase.Step(ctx, r.job, "charge", func(context.Context) (T, error) { return value, r.effect("charge", atEdit) })
		r.seen = append(r.seen, v)
		return err
	}
}

func tries(failure error) op {
	return func(ctx context.Context, r *editRun) error {
		_, _, err := rebase.Try(ctx, r.job, "charge", func(context.Context) (int, error) {
			if failure != nil && !r.heldAt(atEdit) {
				r.try("charge")
				return 0, failure
			}
			return 1, r.effect("charge", atEdit)
		}, nil)
		return err
	}
}

func naps(name string) op {
	return func(ctx context.Context, r *editRun) error {
		if r.heldAt(atEdit) {
			return r.job.Sleep(ctx, name, time.Hour)
		}
		return r.job.Sleep(ctx, name, 0)
	}
}

func awaits[T any](name string) op { return awaitsFor[T](name, time.Hour) }

func awaitsFor[T any](name string, timeout time.Duration) op {
	return func(ctx context.Context, r *editRun) error {
		v, _, err := rebase.Signal[T](name).Await(ctx, r.job, timeout)
		r.seen = append(r.seen, v)
		return err
	}
}

func chooses(name string, signals ...rebase.Signal[int]) op {
	return func(ctx context.Context, r *editRun) error {
		var v int
		var cases []rebase.Case
		for _, s := range signals {
			cases = append(cases, s.Into(&v))
		}
		_, err := r.job.Select(ctx, name, time.Hour, cases...)
		r.seen = append(r.seen, v)
		return err
	}
}

const charging rebase.Workflow[int64, int] = "charge"

func charges(ctx context.Context, r *editRun) error {
	v, err := charging.Call(ctx, r.job, "charge", r.id, nil)
	r.seen = append(r.seen, v)
	return err
}

// An editScene has the jobs of all edits, which share their runs.
type editScene struct {
	*harness.Rig
	edits map[string]edit
	jobs  map[string][]*editJob // by edit and standing
	byID  map[int64]*editJob
	drops bool // after each round, an operator drops the signals that jobs cannot decode
}

func newEditScene(t *testing.T, edits map[string]edit) *editScene {
	return &editScene{Rig: harness.NewRig(t), edits: edits, jobs: map[string][]*editJob{}, byID: map[int64]*editJob{}}
}

func (s *editScene) enqueue(name string, holds standing) *editJob {
	j := &editJob{id: s.Enqueue(name, &rebase.EnqueueOptions{MaxAttempts: 100}), holds: holds, tried: map[string]bool{}}
	s.jobs[name] = append(s.jobs[name], j)
	s.byID[j.id] = j
	return j
}

// send sends the signals of the stages from one standing up to another.
func (s *editScene) send(j *editJob, from, to standing, other string) {
	stages := map[standing][]string{beforeEdit: {"start"}, atEdit: {"answer", "answer", "large", "large", other}, afterEdit: {"end"}}
	for stage := from; stage < to; stage++ {
		for i, name := range slices.DeleteFunc(stages[stage], func(name string) bool { return name == "" }) {
			value := i + 1
			if i == 2 { // the first large value
				value = 1000
			}
			require.NoError(s.T, rebase.Signal[int](name).Send(s.T.Context(), s.Q, j.id, value))
		}
	}
}

// A release is the code of all edits, before or after them.
type release struct {
	edited  func(edit, *rebase.Job) []op
	version int
}

// options are nil unless the release has a Version.
func (r release) options() *rebase.TaskOptions {
	if r.version == 0 {
		return nil
	}
	return &rebase.TaskOptions{Version: r.version}
}

func oldOps(e edit, _ *rebase.Job) []op { return e.old }
func newOps(e edit, _ *rebase.Job) []op { return e.new }

// work runs one release until only stopped and waiting jobs are left. With hurry, it also ends backoffs and naps.
func (s *editScene) work(code release, hurry bool) {
	for range 4 { // for a parent, its child, the parent again, and a dropped signal
		s.workOnce(code, hurry)
	}
}

func (s *editScene) workOnce(code release, hurry bool) {
	w := s.Worker(&rebase.WorkerOptions{Backoff: harness.At(time.Hour), Logger: harness.Quiet()})
	for name, e := range s.edits {
		w.Register(name, func(ctx context.Context, job *rebase.Job) error {
			return (&editRun{editJob: s.byID[job.ID], job: job}).handle(ctx, code.edited(e, job))
		}, code.options())
	}
	charging.Handle(w, func(_ context.Context, _ *rebase.Job, parent int64) (int, error) {
		return 7, (&editRun{editJob: s.byID[parent]}).effect("child", atEdit)
	}, nil)
	if hurry {
		s.Exec(`update rebase.steps set deadline = now() where sleeps or kind = 'try' and deadline is not null`)
		require.NoError(s.T, second(s.Q.RunNow(s.T.Context(), rebase.Filter{IDs: rebase.IDs(harness.List[int64](s.Rig, `select id from rebase.jobs`)...)})))
	}
	require.NoError(s.T, second(w.RunOnce(s.T.Context())))
	const atSignal = `select id from rebase.jobs where $1 and history -> -1 ->> 'error' like '%--drop-signal%' and (history -> -1 ->> 'run')::int = runs`
	for _, id := range harness.List[int64](s.Rig, atSignal, s.drops) {
		require.NoError(s.T, s.Q.Edit(s.T.Context(), id, dropOf(s.T, s.Job(id))))
	}
}

func (s *editScene) ending(j *editJob) string {
	return fmt.Sprintf("%s %q", s.Status(j.id), j.sortedEffects())
}

func isStopped(job *rebase.Job) bool {
	return job.Status == pending && len(job.History) > 0 && job.History[len(job.History)-1].Outcome == "stopped"
}

// Not promised: the path is not checked if the job has a wait of schema version 31. The order is also not checked once a
// run has read a checkpoint, or once a step whose error was ignored has succeeded.
func TestEachEditEndsRightlyOrStopsUntilItsRollbackExceptForTheKnownGaps(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := newEditScene(t, edits)
	for name := range edits {
		for at := range newAlone {
			s.enqueue(name, at)
			s.send(s.jobs[name][at], beforeEdit, at, "")
		}
	}
	old := release{edited: oldOps}
	s.work(old, false)

	effects, attempts := map[*editJob][]string{}, map[*editJob]int{}
	for name, e := range edits {
		s.enqueue(name, newAlone)
		for at, j := range s.jobs[name] {
			effects[j] = j.sortedEffects()
			attempts[j] = s.Job(j.id).Attempts
			j.holds = newAlone
			s.send(j, standing(at)%newAlone, oldAlone, e.signal)
		}
	}
	s.work(release{edited: newOps}, true)
	stopped := map[*editJob]bool{}
	for name := range edits {
		for _, j := range s.jobs[name][atEdit:oldAlone] {
			job := s.Job(j.id)
			if stopped[j] = isStopped(job); stopped[j] {
				own := slices.DeleteFunc(j.sortedEffects(), func(e string) bool { return e == "child" && !slices.Contains(effects[j], e) })
				require.ElementsMatch(t, effects[j], own, "%s: a stopped job has had no new effect", name)
				require.Equal(t, attempts[j], job.Attempts, "%s: a stop uses no attempt", name)
			}
		}
	}
	s.work(old, true)

	var wrongs []error
	for name, e := range edits {
		jobs := s.jobs[name]
		var got []string
		for _, j := range jobs[:oldAlone] {
			ending := s.ending(j)
			switch {
			case stopped[j]:
				require.Equal(t, s.ending(jobs[oldAlone]), ending, "%s: the rollback heals the job", name)
				got = append(got, "stops")
			case s.Status(j.id) == succeeded && (ending == s.ending(jobs[oldAlone]) || ending == s.ending(jobs[newAlone])):
				got = append(got, "right")
			default:
				got = append(got, "wrong")
			}
		}
		if got, want := strings.Join(got, " "), "right "+e.want; got != want {
			wrongs = append(wrongs, fmt.Errorf("%s: want %s, got %s", name, want, got))
		}
	}
	require.NoError(t, errors.Join(wrongs...))
}
