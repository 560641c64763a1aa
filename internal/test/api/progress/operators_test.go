package progress

// The operations on single jobs and on filters. Each can free a slot, a key or a parent.

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/rebasejobs/rebase"
)

func operators() feature {
	return feature{operations: []operation{
		{2, func(w *world) {
			w.withJob((*job).unfinished, func(j *job) {
				w.discard(fmt.Sprint("Cancel ", j), func() error { return w.operator.Cancel(w.ctx, j.ID, "") })
			})
		}},
		{1, func(w *world) {
			w.withJob(func(j *job) bool { return !j.claimed() }, func(j *job) {
				w.discard(fmt.Sprint("Delete ", j), func() error { return unlessClaimed(w.operator.Delete(w.ctx, j.ID)) })
			})
		}},
		{2, func(w *world) {
			w.withJob(func(j *job) bool { return !j.unfinished() }, func(j *job) {
				w.step(fmt.Sprint("Retry ", j), func() error { return unlessKeyTaken(w.operator.Retry(w.ctx, j.ID)) })
			})
		}},
		{2, func(w *world) { w.withJob(w.repairable, func(j *job) { mark(w, j) }) }},
		{2, func(w *world) { w.withJob(w.repairable, func(j *job) { edit(w, j) }) }},
		{1, func(w *world) {
			w.step("Redrive", func() error { return unlessKeyTaken(errorOf(w.operator.Redrive(w.ctx, rebase.Filter{}, 0))) })
		}},
		{2, func(w *world) {
			bulk(w, "CancelAll", func(f rebase.Filter) (int, error) { return w.operator.CancelAll(w.ctx, f, "") })
		}},
		{1, func(w *world) {
			bulk(w, "DeleteAll", func(f rebase.Filter) (int, error) { return w.operator.DeleteAll(w.ctx, f) })
		}},
	}}
}

// repairable leaves out a parked job while all workers are full: a late pass could cancel it at any time.
func (w *world) repairable(j *job) bool {
	parked := j.RunAt.Year() == 9999
	settled := !parked || w.findsNudges(w.view)
	waits := j.pending() && settled
	return waits || j.Status == rebase.StatusFailed
}

// mark requires that the job succeeds without a run. The other rules require that the jobs which wait for it start.
func mark(w *world, j *job) {
	before := w.view
	var err error
	w.discard(fmt.Sprint("MarkSucceeded ", j), func() error {
		err = w.operator.MarkSucceeded(w.ctx, j.ID, "")
		return unlessClaimed(err)
	})
	if err != nil {
		return
	}
	started := slices.ContainsFunc(w.view.startedSince(before), func(r run) bool { return r.ID == j.ID })
	if started || w.view.job(j.ID).Status != rebase.StatusSucceeded {
		w.fail(w.view, "%v was not marked as succeeded", j)
	}
}

// edit requires that the job gets the payload, and that a dead letter stays one. The other rules require that it still waits.
func edit(w *world, j *job) {
	version := w.version()
	var err error
	w.step(fmt.Sprint("Edit ", j), func() error {
		err = w.operator.Edit(w.ctx, j.ID, rebase.Edit{Payload: version})
		return unlessClaimed(err)
	})
	if err != nil {
		return
	}
	is := w.view.job(j.ID)
	retried := !j.unfinished() && is.unfinished()
	if is.Version != version || retried {
		w.fail(w.view, "after the edit, %v is %s and has the payload %d, and not %d", j, is.Status, is.Version, version)
	}
}

// discard is a step that may end jobs before they have run.
func (w *world) discard(text string, call func() error) {
	w.discarding = true
	w.step(text, call)
}

// unlessClaimed accepts the refusal for a job that a full worker has claimed ahead since the last view.
func unlessClaimed(err error) error {
	if state, ok := errors.AsType[*rebase.StateError](err); ok && state.Status == rebase.StatusRunning {
		return nil
	}
	return err
}

func unlessKeyTaken(err error) error {
	if _, ok := errors.AsType[*rebase.KeyTakenError](err); ok {
		return nil
	}
	return err
}

// bulk applies a call to jobs that resemble an unfinished one, and requires that none of those that were waiting still waits.
func bulk(w *world, name string, call func(rebase.Filter) (int, error)) {
	w.withJob((*job).unfinished, func(like *job) {
		f := pick(w, rebase.Filter{Lane: like.Lane}, rebase.Filter{IdempotencyKey: like.Key}, rebase.Filter{Parent: like.Parent})
		f.Task = like.Task
		selected := w.view.where(func(j *job) bool {
			return j.pending() && j.ID != 0 && j.Task == f.Task &&
				cmp.Or(f.Lane, j.Lane) == j.Lane && cmp.Or(f.IdempotencyKey, j.Key) == j.Key && cmp.Or(f.Parent, j.Parent) == j.Parent
		})
		w.discard(name+" "+describe(f), func() error { return errorOf(call(f)) })
		for _, j := range selected {
			if w.view.job(j.ID).pending() {
				w.fail(w.view, "%s has left %v", name, j)
			}
		}
	})
}
