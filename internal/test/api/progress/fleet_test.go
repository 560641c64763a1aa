package progress

// Workers and their slots. Workers start and stop during a story, as in a deploy.

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/bridge"
	"github.com/rebasejobs/rebase/internal/test/harness"
)

const defaultConcurrency = 5

type worker struct {
	name    string
	run     *bridge.Run // the test only reads it
	cancel  context.CancelFunc
	done    chan struct{}
	err     error // of Run, when done is closed
	rescues int
}

func fleet() feature {
	return feature{
		setup: func(w *world) {
			w.size, w.shared = pick(w, 1, 1, 2, 3), w.chance(30)
			w.declared[w.task()].Concurrency = pick(w, 0, 0, 2)
			if w.chance(25) {
				slots := pick(w, 1, 3)
				for _, task := range tasks[:2] {
					w.declared[task].ConcurrencyGroup = "g"
					w.declared[task].Concurrency = slots
				}
			}
		},
		operations: []operation{{1, func(w *world) {
			if len(w.workers) > 0 {
				w.startWorker()
				w.stopWorker(w.workers[0])
			}
		}}},
		holds: func(w *world, v *view, j *job) []rebase.Reason {
			if len(w.workers) == 0 {
				return []rebase.Reason{rebase.ReasonUnserved}
			}
			free := slices.ContainsFunc(w.workers, func(k *worker) bool { return w.hasSlot(v, k.name, j.Task) })
			return when(!free, rebase.ReasonSlotsBusy)
		},
		awaits: handlersMatchRows,
	}
}

// findsNudges reports whether a worker has a free slot. Otherwise a nudge waits for the next claim.
func (w *world) findsNudges(v *view) bool {
	return slices.ContainsFunc(w.workers, func(k *worker) bool { return w.hasSlot(v, k.name, "") })
}

// hasSlot reports whether the worker can start a job of the task.
func (w *world) hasSlot(v *view, worker, task string) bool {
	return v.count(func(j *job) bool { return j.started && j.Worker == worker }) < defaultConcurrency && !w.atOwnLimit(v, worker, task)
}

// atOwnLimit reports whether the Concurrency of the task or its group is used up in the worker.
func (w *world) atOwnLimit(v *view, worker, task string) bool {
	o := w.declared[task]
	if o == nil || o.Concurrency == 0 {
		return false
	}
	shares := func(j *job) bool {
		sameGroup := o.ConcurrencyGroup != "" && w.declared[j.Task].ConcurrencyGroup == o.ConcurrencyGroup
		return j.Task == task || sameGroup
	}
	return v.count(func(j *job) bool { return j.started && j.Worker == worker && shares(j) }) >= o.Concurrency
}

func handlersMatchRows(w *world, v *view) string {
	for _, r := range v.runs {
		j := v.job(r.ID)
		switch held := j.claimed() && j.Fence == r.Fence; {
		case r.left && held:
			return fmt.Sprintf("the result of %v is not recorded", j)
		case !r.left && !held:
			return fmt.Sprintf("the handler of job %d has lost its job, but keeps its slot", r.ID)
		}
	}
	for _, j := range v.where((*job).claimed) {
		if !j.started && w.hasSlot(v, j.Worker, j.Task) {
			return fmt.Sprintf("%v is claimed by a worker with a free slot, but does not start", j)
		}
	}
	return ""
}

func (w *world) newWorker() *rebase.Worker {
	q := w.producer
	if !w.shared {
		q = w.newQueue(w.workerPool)
	}
	k := rebase.NewWorker(q, &rebase.WorkerOptions{Name: "w", PollInterval: harness.NoPolls})
	for _, task := range tasks {
		k.Register(task, w.handler(q), w.declared[task])
	}
	for _, f := range w.features {
		if f.declare != nil {
			f.declare(w, k)
		}
	}
	return k
}

func (w *world) startWorker() {
	w.step("a worker starts", func() error {
		ctx, cancel := context.WithCancel(context.Background())
		k, public := &worker{cancel: cancel, done: make(chan struct{})}, w.newWorker()
		w.workers = append(w.workers, k)
		go func() {
			defer close(k.done)
			k.err = public.Run(ctx)
		}()
		for k.run == nil || k.run.Listener.Connection() == 0 {
			select {
			case <-k.done:
				return fmt.Errorf("the worker has ended: %w", k.err)
			case <-time.After(viewPause):
				k.run = bridge.CurrentRun(public)
			}
		}
		k.name = k.run.Recorder.Worker
		return nil
	})
}

func (w *world) stopWorker(k *worker) {
	w.step(k.name+" stops, and its jobs succeed", func() error {
		k.cancel()
		harness.Await(w.t, k.run.Claimer.Stop)
		for {
			w.gate.release(succeeds, func(r *run) bool { return r.LockedBy == k.name })
			select {
			case <-k.done:
				w.workers = slices.DeleteFunc(w.workers, func(other *worker) bool { return other == k })
				return k.err
			case <-time.After(viewPause): // a handler may not have reached the gate yet
			}
		}
	})
}
