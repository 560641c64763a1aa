package patterns_test

//lint:file-ignore SA1019 Deprecated functions must keep working.

import (
	"context"
	"encoding/json"
	"fmt"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	. "github.com/rebasejobs/rebase/examples/patterns"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// oldRunChild is RunChild without a step for the result. Users have copied it, so their jobs have its steps.
func oldRunChild[R, T any](ctx context.Context, q *rebase.Queue, job *rebase.Job, name string, task rebase.Task[T], payload T) (result R, err error) {
	started, err := rebase.StepTx(ctx, job, "start "+name, func(ctx context.Context, tx pgx.Tx) (rebase.Enqueued, error) {
		return task.EnqueueTx(ctx, q, tx, payload, &rebase.EnqueueOptions{Parent: job.ID})
	})
	if err != nil {
		return result, err
	}
	if err := job.AwaitChildren(ctx); err != nil {
		return result, err
	}
	child, err := q.Job(ctx, started.ID) // retention keeps it until this job has succeeded
	if err != nil {
		return result, err
	}
	if child.Status != rebase.StatusSucceeded {
		return result, rebase.Permanent(fmt.Errorf("%s: job %d is %s: %s", name, child.ID, child.Status, child.LastError))
	}
	err = json.Unmarshal(child.Result, &result)
	return result, err
}

const Chain, Increment rebase.Task[int] = "chain", "increment"

type childRunner func(context.Context, *rebase.Queue, *rebase.Job, string, rebase.Task[int], int) (int, error)

// A chain is a job that passes a number through its children. Its runs alternate with those of the children, so each
// child costs the parent one run.
type chain struct {
	*scene
	id     int64
	reader *harness.Rig // only RunChild uses its pool
}

func newChain(t *testing.T, children int) chain {
	s := newScene(t)
	return chain{s, enqueue(s, Chain, children), s.Another(nil)}
}

// advance runs the parent and then its new child, the given number of times. It returns the number of reads.
func (c chain) advance(runChild childRunner, runs int) (reads int64) {
	parents, children := c.Worker(nil), c.Worker(nil)
	Chain.Handle(parents, func(ctx context.Context, job *rebase.Job, length int) (err error) {
		n := 0
		for i := range length {
			if n, err = runChild(ctx, c.reader.Q, job, fmt.Sprint("child ", i), Increment, n); err != nil {
				return err
			}
		}
		return job.SetResult(n)
	}, nil)
	Increment.Handle(children, func(_ context.Context, job *rebase.Job, n int) error { return job.SetResult(n + 1) }, nil)
	before := c.reader.Pool.Stat().AcquireCount()
	for range runs {
		for _, worker := range []*rebase.Worker{parents, children} {
			_, err := worker.RunOnce(c.T.Context())
			require.NoError(c.T, err)
		}
	}
	return c.reader.Pool.Stat().AcquireCount() - before
}

// readsOfOneJob is the number of times that Queue.Job takes a connection.
func (c chain) readsOfOneJob() int64 {
	c.reader.Job(c.id) // the first call may also read the schema
	before := c.reader.Pool.Stat().AcquireCount()
	c.reader.Job(c.id)
	return c.reader.Pool.Stat().AcquireCount() - before
}

func TestRunChildReadsEachChildOnce(t *testing.T) {
	t.Parallel()
	const children = 5
	for name, form := range map[string]struct {
		runChild childRunner
		reads    int64
	}{
		"new": {RunChild[int, int], children},
		"old": {oldRunChild[int, int], children * (children + 1) / 2},
	} {
		t.Run(name, func(t *testing.T) {
			c := newChain(t, children)
			c.advance(form.runChild, 1)
			reads := c.advance(form.runChild, children)
			c.returns(c.id, fmt.Sprint(children))
			require.Equal(t, form.reads*c.readsOfOneJob(), reads)
		})
	}
}

// During a rolling deploy, the two forms take turns.
func TestRunChildContinuesTheJobsOfItsOldForm(t *testing.T) {
	c := newChain(t, 5)
	c.advance(oldRunChild[int, int], 2)
	c.advance(RunChild[int, int], 2)
	c.advance(oldRunChild[int, int], 1)
	c.advance(RunChild[int, int], 1)
	c.returns(c.id, "5")
	require.Equal(t, 5, c.Count("task = 'increment'"))
}

// The job's steps and waits leave room for one more child, but not for a step with each earlier result.
func TestRunChildContinuesAnOldJobThatIsNearTheLimitOfSteps(t *testing.T) {
	pgtest.InCheck(t)
	c := newChain(t, 4)
	c.advance(oldRunChild[int, int], 3)
	c.Exec(`insert into rebase.steps (job, kind, name, value) select $1, 'step', 'other ' || n, 'null' from generate_series(1, 1000 - 3*2 - 3) n`, c.id)
	c.advance(RunChild[int, int], 2)
	c.returns(c.id, "4")
}
