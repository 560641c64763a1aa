package systems

// Workflows of rebase that call one child and use its result. The child only doubles a number. The parent calls it
// either with Workflow.Call, or with a recipe of steps and AwaitChildren, which shows what the library's own wait saves.

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/rebasejobs/rebase"
)

// A Caller can run workflows that call a child.
type Caller interface {
	// WithChild returns a client whose jobs call one child. It shares the Caller's connections, and must not be closed.
	// The Handler is called when a parent has the result of its child.
	WithChild() Client
	// Succeeded returns a query for the number of parents and children that have succeeded.
	Succeeded() string
}

// A RecipeCaller can also call a child without Workflow.Call.
type RecipeCaller interface {
	// WithRecipe is WithChild with runChild instead of Call.
	WithRecipe() Client
}

// childInput is the number that each child doubles.
const childInput = 21

// A childCall runs the child of a parent, and returns its result.
type childCall func(ctx context.Context, parent *rebase.Job, n int) (int, error)

type familyClient struct {
	*rebaseClient
	handleChild func(*rebase.Worker) (childCall, error)
}

func (c *rebaseClient) WithChild() Client  { return familyClient{c, handleWorkflowChild} }
func (c *rebaseClient) WithRecipe() Client { return familyClient{c, c.handleRecipeChild} }

// handleWorkflowChild registers the child of a workflow, and returns its Call.
func handleWorkflowChild(w *rebase.Worker) (childCall, error) {
	const double rebase.Workflow[int, int] = secondTask
	double.Handle(w, func(_ context.Context, _ *rebase.Job, n int) (int, error) { return 2 * n, nil }, nil)
	return func(ctx context.Context, parent *rebase.Job, n int) (int, error) {
		return double.Call(ctx, parent, "double", n, nil)
	}, nil
}

func (c *rebaseClient) Succeeded() string {
	return "select count(*) from rebase.jobs where status = 'succeeded'"
}

func (c familyClient) Work(ctx context.Context, what Worker, h Handler) (func() error, error) {
	w := rebase.NewWorker(c.queue, &rebase.WorkerOptions{Concurrency: what.Slots})
	call, err := c.handleChild(w)
	if err != nil {
		return nil, err
	}
	rebase.Handle(w, task, func(ctx context.Context, job *rebase.Job, _ args) error {
		result, err := call(ctx, job, childInput)
		if _, waits := errors.AsType[*rebase.SnoozeError](err); waits {
			return err
		}
		h(0) // also after an error: the drain then ends, and reports the parent that has not succeeded
		if err == nil && result != 2*childInput {
			err = fmt.Errorf("the child has returned %d", result)
		}
		if err != nil {
			return rebase.Permanent(err)
		}
		return nil
	}, nil)
	return startRebase(ctx, w), nil
}

func (c *rebaseClient) handleRecipeChild(w *rebase.Worker) (childCall, error) {
	rebase.Handle(w, secondTask, func(_ context.Context, job *rebase.Job, n int) error { return job.SetResult(2 * n) }, nil)
	return c.runChild, nil
}

// runChild enqueues the child in one step, waits for it, and stores its result in another step.
func (c *rebaseClient) runChild(ctx context.Context, parent *rebase.Job, n int) (int, error) {
	id, err := rebase.StepTx(ctx, parent, "start double", func(ctx context.Context, tx pgx.Tx) (int64, error) {
		enqueued, err := c.queue.EnqueueTx(ctx, tx, secondTask, n, &rebase.EnqueueOptions{Parent: parent.ID})
		return enqueued.ID, err
	})
	if err != nil {
		return 0, err
	}
	if err := parent.AwaitChildren(ctx); err != nil {
		return 0, err
	}
	return rebase.Step(ctx, parent, "result of double", func(ctx context.Context) (result int, err error) {
		child, err := c.queue.Job(ctx, id)
		if err != nil {
			return 0, err
		}
		if child.Status != rebase.StatusSucceeded {
			return 0, rebase.Permanent(fmt.Errorf("job %d is %s: %s", child.ID, child.Status, child.LastError))
		}
		err = json.Unmarshal(child.Result, &result)
		return result, err
	})
}
