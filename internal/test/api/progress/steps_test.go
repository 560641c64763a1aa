package progress

// Steps, Sleep, AwaitChildren and signals. The model knows only what handlers and senders have done. Jobs with keys take no steps, because
// Replace would delete them at a moment that the story cannot see.

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/rebasejobs/rebase"
)

const approved rebase.Signal[int] = "approved"

var errWaits = errors.New("the job waits")

// A journal is what a job has done since its enqueue or its last success.
type journal struct {
	sent, received []int
	calls          map[string]int // of the functions of steps
	fence          int64          // of the last run that began to wait
	reason         rebase.Reason  // of that wait
	hurried        int64          // the fence of the last wait that RunNow has ended
}

type stepModel struct {
	mu       sync.Mutex // guards the journals and their fields
	journals map[int64]*journal
}

func steps() feature {
	m := &stepModel{journals: map[int64]*journal{}}
	waits := []ending{
		m.ending("awaits a signal", false, rebase.ReasonSignal, m.receive(1)),
		m.ending("awaits two signals", false, rebase.ReasonSignal, m.receive(2)),
		m.ending("awaits children", false, rebase.ReasonChildren, m.fanOut),
		m.ending("sleeps for long", false, rebase.ReasonScheduled, sleep(long)),
		m.ending("sleeps for a moment", true, "", sleep(moment)),
		m.ending("awaits a signal in vain", true, "", func(ctx context.Context, _ *rebase.Queue, j *rebase.Job) error {
			_, _, err := rebase.Signal[int]("never").Await(ctx, j, moment)
			return err
		}),
	}
	waits = append(waits, m.tries()...)
	return feature{
		endings: waits,
		operations: []operation{
			{5, func(w *world) {
				e := pick(w, waits...)
				w.withJob(func(j *job) bool { return j.started }, func(j *job) { w.end(j, e) })
			}},
			{3, func(w *world) { m.send(w, func(j *job) bool { return j.waits == rebase.ReasonSignal }) }},
			{1, func(w *world) { m.send(w, (*job).blocks) }},
			{2, m.forget},
			{3, func(w *world) {
				e := pick(w, w.endings()...)
				w.withJob(func(j *job) bool { return j.started && w.view.job(j.Parent).waits != "" }, func(j *job) { w.end(j, e) })
			}},
			{1, func(w *world) {
				w.withJob(func(j *job) bool { return j.waits != "" }, func(j *job) {
					m.with(j.ID, func(l *journal) { l.hurried = l.fence })
					w.step(fmt.Sprint("RunNow ", j), func() error { return errorOf(w.operator.RunNow(w.ctx, rebase.Filter{IDs: rebase.IDs(j.ID)})) })
					if w.view.job(j.ID).waits != "" {
						w.fail(w.view, "%v is not due after RunNow", j)
					}
				})
			}},
		},
		observe: func(v *view, b *pgx.Batch) { b.Queue(`select`).Query(func(pgx.Rows) error { m.mark(v); return nil }) },
		holds:   m.holds,
		// Workers without a free slot are not notified, so the wait can be over although the job is not due.
		explains: func(w *world, v *view, j *job, x *rebase.Explanation) bool {
			return childrenHaveEnded(w, v, j, x) || j.waits != "" && m.holds(w, v, j) == nil && strings.Contains(x.String(), "has the signal")
		},
		check: m.check,
	}
}

// with calls f with the journal of a job.
func (m *stepModel) with(id int64, f func(*journal)) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.journals[id] == nil {
		m.journals[id] = &journal{calls: map[string]int{}}
	}
	f(m.journals[id])
}

type wait = func(context.Context, *rebase.Queue, *rebase.Job) error

// ending takes a step and then waits. The reason is empty if the wait ends by itself.
func (m *stepModel) ending(name string, timed bool, reason rebase.Reason, wait wait) ending {
	return ending{name: name, timed: timed, do: func(ctx context.Context, q *rebase.Queue, j *rebase.Job) error {
		if j.IdempotencyKey != "" {
			return nil
		}
		_, err := rebase.Step(ctx, j, "first", func(context.Context) (bool, error) { return true, m.once(j, "first") })
		if err != nil {
			return err
		}
		if err = wait(ctx, q, j); err != nil && strings.Contains(err.Error(), "rebase: snoozed") {
			m.with(j.ID, func(l *journal) { l.fence, l.reason = j.Fence, reason })
			return errors.Join(err, errWaits)
		}
		return err
	}}
}

// once returns an error if the function of a stored step is called again.
func (m *stepModel) once(j *rebase.Job, step string) (err error) {
	m.with(j.ID, func(l *journal) {
		if l.calls[step]++; l.calls[step] > 1 {
			err = fmt.Errorf("the step %q runs again", step)
		}
	})
	return err
}

func sleep(d time.Duration) wait {
	return func(ctx context.Context, _ *rebase.Queue, j *rebase.Job) error { return j.Sleep(ctx, d.String(), d) }
}

// receive requires that the ith wait gets the ith signal, in each run.
func (m *stepModel) receive(n int) wait {
	return func(ctx context.Context, _ *rebase.Queue, j *rebase.Job) error {
		for i := range n {
			v, _, err := approved.Await(ctx, j, 0)
			m.with(j.ID, func(l *journal) {
				switch {
				case err != nil:
				case i >= len(l.sent) || v != l.sent[i]:
					err = fmt.Errorf("wait %d has received %d, and the signals were %v", i, v, l.sent)
				case i == len(l.received):
					l.received = append(l.received, v)
				}
			})
			if err != nil {
				return err
			}
		}
		return nil
	}
}

func (m *stepModel) fanOut(ctx context.Context, q *rebase.Queue, j *rebase.Job) error {
	_, err := rebase.StepTx(ctx, j, "fan out", func(ctx context.Context, tx pgx.Tx) (bool, error) {
		o := &rebase.EnqueueOptions{Parent: j.ID, Lane: j.Lane}
		if _, err := q.EnqueueManyTx(ctx, tx, []rebase.Item{{Task: j.Task, Payload: 0, Options: o}, {Task: tasks[1], Payload: 0, Options: o}}); err != nil {
			return false, err
		}
		return true, m.once(j, "fan out")
	})
	if err != nil {
		return err
	}
	return j.AwaitChildren(ctx)
}

func (m *stepModel) send(w *world, match func(*job) bool) {
	w.withJob(func(j *job) bool { return j.Key == "" && match(j) }, func(j *job) {
		q, v := w.producer, w.version()
		m.with(j.ID, func(l *journal) { l.sent = append(l.sent, v) })
		if w.chance(50) {
			w.step(fmt.Sprint("Send to ", j), func() error { return approved.Send(w.ctx, q, j.ID, v) })
			return
		}
		w.step(fmt.Sprint("SendTx to ", j), func() error {
			return inTx(w.ctx, q, func(tx pgx.Tx) error { return approved.SendTx(w.ctx, q, tx, j.ID, v) })
		})
	})
}

// forget lets the first step of a job run again. The other rules require that its wait and its other steps stay.
func (m *stepModel) forget(w *world) {
	stored := func(j *job) (ok bool) {
		m.with(j.ID, func(l *journal) { ok = l.calls["first"] > 0 })
		return ok && w.repairable(j)
	}
	w.withJob(stored, func(j *job) {
		m.with(j.ID, func(l *journal) { l.calls["first"] = 0 })
		w.step(fmt.Sprint("forget a step of ", j), func() error { return w.operator.Edit(w.ctx, j.ID, rebase.Edit{ForgetSteps: []string{"first"}}) })
		x, err := w.operator.Explain(w.ctx, j.ID)
		if err != nil || slices.ContainsFunc(x.Steps, func(s rebase.StepInfo) bool { return s.Name == "first" }) {
			w.fail(w.view, "%v has not forgotten its step (error: %v)", j, err)
		}
	})
}

// mark finds the jobs that are in a wait which outlasts the story.
func (m *stepModel) mark(v *view) {
	for _, j := range v.where(func(j *job) bool { return j.pending() && !j.parked() && v.distant(j.RunAt) }) {
		m.with(j.ID, func(l *journal) {
			if l.fence == -j.Fence {
				j.waits = l.reason
			}
		})
	}
}

func (m *stepModel) holds(w *world, v *view, j *job) (reasons []rebase.Reason) {
	if j.waits == "" || j.waits == rebase.ReasonChildren {
		return waitsForChildren(w, v, j)
	}
	m.with(j.ID, func(l *journal) {
		reasons = when(j.waits != rebase.ReasonSignal || len(l.sent) == len(l.received), j.waits)
	})
	return reasons
}

// check requires that no wait ends early.
func (m *stepModel) check(w *world, before, after *view) {
	for _, was := range before.where(func(j *job) bool { return j.waits != "" }) {
		var hurried bool
		m.with(was.ID, func(l *journal) { hurried = l.hurried == l.fence })
		if is := after.job(was.ID); !hurried && is.unfinished() && is.waits == "" && slices.Contains(was.holds, was.waits) && m.holds(w, after, was) != nil {
			w.fail(after, "%v no longer waits for the reason %q", is, was.waits)
		}
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, j := range after.where(func(j *job) bool { return j.Status == rebase.StatusSucceeded }) {
		delete(m.journals, j.ID)
	}
}
