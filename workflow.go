package rebase

import (
	"context"
	"errors"
	"fmt"
	"reflect"

	"github.com/jackc/pgx/v5"

	"github.com/rebasejobs/rebase/internal/payload"
)

// A Workflow adds the type of a result to a Task. The result is that of Job.SetResult, so the worker stores it together
// with the job's end. child.go lets one workflow call another.

// A Workflow is a [Task] whose handler returns a result. A handler can start it as a child, and get that result:
//
//	const Search rebase.Workflow[Person, Report] = "search"
//
// For a workflow without a result, use struct{}.
type Workflow[T, R any] string

// Enqueue enqueues a job, and commits it. See [Queue.Enqueue].
func (f Workflow[T, R]) Enqueue(ctx context.Context, q *Queue, payload T, opts *EnqueueOptions) (Enqueued, error) {
	return f.Task().Enqueue(ctx, q, payload, opts)
}

// EnqueueTx enqueues a job in the caller's transaction. See [Queue.EnqueueTx].
func (f Workflow[T, R]) EnqueueTx(ctx context.Context, q *Queue, tx pgx.Tx, payload T, opts *EnqueueOptions) (Enqueued, error) {
	return f.Task().EnqueueTx(ctx, q, tx, payload, opts)
}

// Task returns the workflow's task, for an item, a schedule, a subscription or package rebasetest.
func (f Workflow[T, R]) Task() Task[T] { return Task[T](f) }

// Handle is [Task.Handle] for a handler that returns its result. The limits are those of [Job.SetResult], and a result
// that cannot be stored makes the job a dead letter. CompleteTx ends the job before the handler returns, so call
// SetResult before it.
func (f Workflow[T, R]) Handle(w *Worker, h func(ctx context.Context, job *Job, payload T) (R, error), opts *TaskOptions) {
	if h == nil {
		panic(fmt.Sprintf("rebase: Handle: nil handler for task %q", string(f)))
	}
	f.Task().Handle(w, func(ctx context.Context, job *Job, payload T) error {
		job.needsResult = hasResult[R]()
		result, err := h(ctx, job, payload)
		if err != nil || !job.needsResult {
			return err
		}
		return job.setReturned(result)
	}, opts)
}

func hasResult[R any]() bool { return reflect.TypeFor[R]() != reflect.TypeFor[struct{}]() }

// setReturned sets the result that the handler of a Workflow has returned.
func (j *Job) setReturned(result any) error {
	if j.attempt != nil {
		if completing, _, _ := j.attempt.Ending(); completing { // a parent may have read the result of CompleteTx
			return nil
		}
	}
	err := j.SetResult(bytesAsJSON(result))
	if _, invalid := errors.AsType[*PayloadError](err); invalid {
		return Permanent(err)
	}
	return err
}

// Result returns the result of a job of the workflow, for example of one that [Queue.Wait] has returned. It returns a
// *StateError, whose text includes the job's LastError, if the job has not succeeded. It returns a *PayloadError if the job
// has another task, no result, or a result that cannot be decoded as R.
func (f Workflow[T, R]) Result(job *Job) (v R, err error) {
	refuse := func(field, reason string) error {
		return &PayloadError{Task: payload.Storable(string(f), 100), Field: field, Reason: reason, call: "result"}
	}
	switch {
	case job == nil:
		return v, refuse("job", "it is nil")
	case job.Task != string(f):
		return v, refuse("job", fmt.Sprintf("job %d has the task %q", job.ID, job.Task))
	case job.Status != StatusSucceeded:
		return v, &StateError{ID: job.ID, Status: job.Status, Operation: "result", LastError: job.LastError}
	}
	v, reason := decodeResult[R](job.ID, job.Result)
	if reason != "" {
		return v, refuse("result", reason)
	}
	return v, nil
}

// decodeResult returns the result of a job that has succeeded, or the reason why it has no usable one.
func decodeResult[R any](id int64, raw []byte) (v R, reason string) {
	if !hasResult[R]() {
		return v, ""
	}
	if raw == nil { // for example after MarkSucceeded
		return v, fmt.Sprintf("job %d has succeeded without a result", id)
	}
	if err := payload.Decode(raw, &v); err != nil {
		return *new(R), fmt.Sprintf("the result of job %d is not a %s: %v", id, reflect.TypeFor[R](), err)
	}
	return v, ""
}
