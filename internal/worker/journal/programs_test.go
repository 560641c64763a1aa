package journal_test

// Guarantee 22: unchanged programs whose path depends on the world outside, which the generator does not make. Each ends
// rightly, or stops with an error whose advice frees it. The exception breaks a rule of docs/guides/workflows.md.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// A sample is a program with the sorted effects that it must have.
type sample struct {
	run  func(sampleRun) error
	want string
	// repaired is the code after the advice of the stop. It is nil if the program must not stop.
	repaired func(sampleRun) error
}

// A sampleJob is the world of one job.
type sampleJob struct {
	code  func(sampleRun) error
	later bool // the world has changed since the first run

	mu      sync.Mutex // guards the following fields
	effects []string
	calls   map[string]int
}

type sampleRun struct {
	*sampleJob
	ctx context.Context
	job *rebase.Job
}

var errDeclined = errors.New("declined")

// effect has an effect, except in its first calls.
func (j *sampleJob) effect(name string, failures int) error {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.calls[name]++
	if j.calls[name] <= failures {
		return errDeclined
	}
	j.effects = append(j.effects, name)
	return nil
}

func (j *sampleJob) unsent() []string {
	j.mu.Lock()
	defer j.mu.Unlock()
	return slices.DeleteFunc([]string{"a", "b", "c"}, func(row string) bool { return slices.Contains(j.effects, row) })
}

func (x sampleRun) step(name, effect string, failures int) error {
	return second(rebase.Step(x.ctx, x.job, name, func(context.Context) (any, error) { return nil, x.effect(effect, failures) }))
}

func (x sampleRun) failing(name string, failures int) error { return x.step(name, name, failures) }

// seq runs steps, a Sleep for each name with "~", and a child for each one with ">".
func (x sampleRun) seq(names ...string) (err error) {
	for _, name := range names {
		switch name[0] {
		case '~':
			err = x.job.Sleep(x.ctx, name, time.Hour)
		case '>':
			_, err = sampleChild.Call(x.ctx, x.job, name, name[1:], nil)
		default:
			err = x.failing(name, 0)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// each calls seq for each key, which replaces "*" in the names.
func (x sampleRun) each(keys []string, names string) error {
	for _, key := range keys {
		if err := x.seq(strings.Fields(strings.ReplaceAll(names, "*", key))...); err != nil {
			return err
		}
	}
	return nil
}

// then calls seq unless an earlier call has failed.
func (x sampleRun) then(err error, names ...string) error {
	if err != nil {
		return err
	}
	return x.seq(names...)
}

var fourKeys = []string{"a", "b", "c", "d"}

// mapKeys has another order in each run, as a map can have.
func (x sampleRun) mapKeys() []string {
	n := (x.job.Runs - 1) % len(fourKeys)
	return slices.Concat(fourKeys[n:], fourKeys[:n])
}

func readInStep[T any](x sampleRun, name string, v T) (T, error) {
	return rebase.Step(x.ctx, x.job, name, returning(v))
}

const sampleChild rebase.Workflow[string, bool] = "sample child"

func pollsInSteps(x sampleRun) error {
	for i := 0; ; i++ {
		if ready, err := readInStep(x, fmt.Sprint("ready ", i), x.later); err != nil || ready {
			return x.then(err, "z")
		}
		if err := x.seq("~poll"); err != nil {
			return err
		}
	}
}

var samples = map[string]sample{
	"steps and a wait":     {want: "a b", run: func(x sampleRun) error { return x.seq("a", "~w", "b") }},
	"a wait in each round": {want: "a b c d", run: func(x sampleRun) error { return x.each(fourKeys, "* ~w") }},
	"a map, and one wait after it": {want: "a b c d z", run: func(x sampleRun) error {
		return x.then(x.each(x.mapKeys(), "*"), "~w", "z")
	}},
	"a map whose children all start first": {want: "a b c d z", run: func(x sampleRun) error {
		var children []rebase.Child[bool]
		for _, key := range x.mapKeys() {
			child, err := sampleChild.Start(x.ctx, x.job, key, key, nil)
			if err != nil {
				return err
			}
			children = append(children, child)
		}
		for _, child := range children {
			if _, _, err := child.Await(x.ctx, x.job); err != nil {
				return err
			}
		}
		return x.seq("z")
	}},
	"parallel steps, of which one fails once": {want: "a b c z", run: func(x sampleRun) error {
		var wg sync.WaitGroup
		errs := make([]error, 3)
		for i := range errs {
			wg.Go(func() { errs[i] = x.failing(fourKeys[i], i%2) })
		}
		wg.Wait()
		return x.then(errors.Join(errs...), "~w", "z")
	}},
	"a poll in steps": {want: "z", run: pollsInSteps},
	"checkpoints and waits": {want: "a b c d", run: func(x sampleRun) error {
		var i int
		err := x.job.Saved(&i)
		for ; err == nil && i < len(fourKeys); i++ {
			if err = x.each(fourKeys[i:i+1], "* ~*"); err == nil {
				err = x.job.Save(x.ctx, i+1)
			}
		}
		return err
	}},
	"an early return": {want: "a", run: func(x sampleRun) error {
		if x.later {
			return nil
		}
		return x.seq("a", "~w", "z")
	}},
	"a check inside the next step": {want: "a check z", run: func(x sampleRun) error {
		if err := x.seq("a", "~w"); err != nil {
			return err
		}
		return second(rebase.Step(x.ctx, x.job, "z", func(ctx context.Context) (any, error) {
			return nil, errors.Join(sampleRun{x.sampleJob, ctx, x.job}.seq("check"), x.effect("z", 0))
		}))
	}},
	"a branch on the value of a card that recovers": {want: "invoice ship", run: func(x sampleRun) error {
		declined, err := rebase.Step(x.ctx, x.job, "card", func(context.Context) (bool, error) { return x.effect("card", 1) != nil, nil })
		if declined {
			err = x.seq("invoice", "~paid")
		}
		return x.then(err, "ship")
	}},

	"a map with a wait in each round": {
		want:     "a b c d",
		run:      func(x sampleRun) error { return x.each(x.mapKeys(), "* ~w") },
		repaired: func(x sampleRun) error { return x.eachStoredKey("* ~w") },
	},
	"a map with a Call in each round": {
		want:     "a b c d",
		run:      func(x sampleRun) error { return x.each(x.mapKeys(), ">*") },
		repaired: func(x sampleRun) error { return x.eachStoredKey(">*") },
	},
	"a step that is named by the clock": {
		want: "a a z", // the step has a new name, and the operator has allowed new steps
		run:  func(x sampleRun) error { return x.then(x.step(fmt.Sprint("a ", x.job.Runs), "a", 0), "~w", "z") },
		repaired: func(x sampleRun) error {
			now, err := readInStep(x, "now", x.job.Runs)
			if err != nil {
				return err
			}
			return x.then(x.step(fmt.Sprint("a ", now), "a", 0), "~w", "z")
		},
	},
	"a poll outside steps": {want: "z", repaired: pollsInSteps, run: func(x sampleRun) error {
		for !x.later {
			if err := x.seq("~poll"); err != nil {
				return err
			}
		}
		return x.seq("z")
	}},
	"a Sleep unless its time has passed": {
		want: "a z",
		run: func(x sampleRun) error {
			if x.later {
				return x.seq("a", "z")
			}
			return x.seq("a", "~until", "z")
		},
		repaired: func(x sampleRun) error {
			if passed, err := readInStep(x, "passed", x.later); err != nil || passed {
				return x.then(err, "a", "z")
			}
			return x.seq("a", "~until", "z")
		},
	},
	"a refund at the top": {
		want: "a refund",
		run: func(x sampleRun) error {
			if x.later {
				return x.seq("refund")
			}
			return x.seq("a", "~w", "z")
		},
		repaired: func(x sampleRun) error {
			if err := x.seq("a", "~w"); err != nil {
				return err
			}
			if cancelled, err := readInStep(x, "cancelled", x.later); err != nil || cancelled {
				return x.then(err, "refund")
			}
			return x.seq("z")
		},
	},
	"a paced loop over the unsent rows": {
		want: "a b c",
		run:  func(x sampleRun) error { return x.each(x.unsent(), "* ~*") },
		repaired: func(x sampleRun) error {
			rows, err := readInStep(x, "unsent", x.unsent())
			return cmp.Or(err, x.each(rows, "* ~*"))
		},
	},

	"wrong: steps that are named by their index in a map": {want: "a a c c", run: func(x sampleRun) error {
		for i, key := range x.mapKeys() {
			if err := x.then(x.step(fmt.Sprint("mail ", i), key, 0), "~w"); err != nil {
				return err
			}
		}
		return nil
	}},
}

func (x sampleRun) eachStoredKey(names string) error {
	keys, err := readInStep(x, "keys", x.mapKeys())
	return cmp.Or(err, x.each(keys, names))
}

// A sampleScene has one job of each sample.
type sampleScene struct {
	*harness.Rig
	ids  map[string]int64
	jobs map[int64]*sampleJob
}

// startSamples makes the first run of each sample, and then changes the world.
func startSamples(t *testing.T) *sampleScene {
	t.Parallel()
	s := &sampleScene{Rig: harness.NewRig(t), ids: map[string]int64{}, jobs: map[int64]*sampleJob{}}
	for name, sample := range samples {
		s.ids[name] = s.Enqueue(task, nil)
		s.jobs[s.ids[name]] = &sampleJob{code: sample.run, calls: map[string]int{}}
	}
	s.work(false)
	for _, j := range s.jobs {
		j.later = true
	}
	return s
}

func (s *sampleScene) work(children bool) {
	s.Exec(`update rebase.steps set deadline = now() where sleeps`)
	require.NoError(s.T, second(s.Q.RunNow(s.T.Context(), rebase.Filter{Task: task})))
	w := s.Worker(&rebase.WorkerOptions{Backoff: harness.At(time.Hour), Logger: harness.Quiet()})
	w.Register(task, func(ctx context.Context, job *rebase.Job) error {
		j := s.jobs[job.ID]
		return j.code(sampleRun{j, ctx, job})
	}, nil)
	if children {
		sampleChild.Handle(w, func(_ context.Context, job *rebase.Job, key string) (bool, error) {
			return true, s.jobs[job.Parent].effect(key, 0)
		}, nil)
	}
	require.NoError(s.T, second(w.RunOnce(s.T.Context())))
}

// finish runs all jobs to their end, and calls stopped for each stop.
func (s *sampleScene) finish(stopped func(name string, job *rebase.Job)) {
	for round := 0; round < 20 && s.Count(`finished_at is null`) > 0; round++ {
		s.work(round > 0)
		for name, id := range s.ids {
			if job := s.Job(id); isStopped(job) {
				stopped(name, job)
			}
		}
	}
}

func (s *sampleScene) assertEffects(name, want string) {
	id := s.ids[name]
	assert.Equal(s.T, succeeded, s.Status(id), name)
	assert.Equal(s.T, want, strings.Join(slices.Sorted(slices.Values(s.jobs[id].effects)), " "), name)
}

// Not promised: a run that only returns or calls CompleteTx after the edited place does not stop. After an edit of the
// job's steps, the job need not reach its earlier waits.
func TestEachSampleEndsRightlyOrStopsWithAdviceThatFreesIt(t *testing.T) {
	s := startSamples(t)
	stopped := map[string]bool{}
	s.finish(func(name string, job *rebase.Job) {
		require.NotNil(t, samples[name].repaired, "%s: %s", name, job.LastError)
		require.False(t, stopped[name], "%s has stopped again: %s", name, job.LastError)
		stopped[name] = true
		require.Contains(t, job.LastError, "read it in a step")
		s.jobs[job.ID].code = samples[name].repaired
		require.Regexp(t, fmt.Sprintf("run: rebase.* edit %d --new-path$", job.ID), job.LastError)
		require.NoError(t, s.Q.Edit(t.Context(), job.ID, rebase.Edit{NewPath: true}))
	})
	for name, sample := range samples {
		assert.Equal(t, sample.repaired != nil, stopped[name], name)
		s.assertEffects(name, sample.want)
	}
}

func TestNoSampleStopsIfItsWaitsAreUnmarked(t *testing.T) {
	pgtest.InCheck(t)
	s := startSamples(t)
	s.Exec(byOldWorker)
	s.finish(func(name string, job *rebase.Job) { t.Fatalf("%s: %s", name, job.LastError) })
	for name, sample := range samples {
		s.assertEffects(name, sample.want)
	}
}
