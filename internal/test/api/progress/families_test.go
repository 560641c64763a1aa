package progress

// Parents and children. A parent may start as soon as it has no unfinished child, however the children have ended.

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/rebasejobs/rebase"
)

func families() feature {
	return feature{
		operations: []operation{
			{3, func(w *world) { w.enqueue(family(w, pick(w, 1, 1, 2))) }},
			{3, func(w *world) {
				e := pick(w, w.endings()...)
				w.withJob(func(j *job) bool { return j.started && j.Parent != 0 }, func(j *job) { w.end(j, e) })
			}},
			{1, cancelFamily},
		},
		endings: []ending{{name: "adds a sibling", do: func(ctx context.Context, q *rebase.Queue, j *rebase.Job) error {
			_, err := q.Enqueue(ctx, j.Task, 0, &rebase.EnqueueOptions{Parent: j.Parent})
			if e, ok := errors.AsType[*rebase.PayloadError](err); ok && e.Field == "parent" {
				return nil // the parent has ended, for example by Cancel
			}
			return err
		}}},
		holds:    waitsForChildren,
		explains: childrenHaveEnded,
		check:    parentsWait,
	}
}

// expectsChildren reports whether the job is a parked parent, or is in AwaitChildren.
func (j *job) expectsChildren() bool { return j.parked() || j.waits == rebase.ReasonChildren }

func waitsForChildren(_ *world, v *view, j *job) []rebase.Reason {
	return when(j.expectsChildren() && v.count(func(c *job) bool { return c.Parent == j.ID && c.unfinished() }) > 0, rebase.ReasonChildren)
}

// Workers without a free slot are not notified, so a parent can stay parked. The sentence must not blame its children.
func childrenHaveEnded(_ *world, _ *view, j *job, x *rebase.Explanation) bool {
	return j.expectsChildren() && !slices.Contains(j.holds, rebase.ReasonChildren) && strings.Contains(x.String(), ": its children have ended")
}

// family draws a parent with the given number of generations below it.
func family(w *world, depth int) rebase.Item {
	item := w.item()
	item.Options.IdempotencyKey = pick(w, "", "", fmt.Sprint("generation ", depth))
	if depth > 0 {
		item.Options.Delay = 0
		item.Options.Children = append(w.items(pick(w, 0, 1)), family(w, depth-1))
	}
	return item
}

// cancelFamily requires that all members end, and that no parent starts because its children were cancelled first.
func cancelFamily(w *world) {
	w.withJob((*job).parked, func(root *job) {
		before, f := w.view, rebase.Filter{Family: root.ID}
		w.discard("CancelAll "+describe(f), func() error { return errorOf(w.operator.CancelAll(w.ctx, f, "")) })
		for members := []*job{root}; len(members) > 0; members = members[1:] {
			j := members[0]
			started := slices.ContainsFunc(w.view.startedSince(before), func(r run) bool { return r.ID == j.ID })
			if w.view.job(j.ID).unfinished() || j.parked() && started {
				w.fail(w.view, "%v has escaped the cancellation of its family", j)
			}
			members = append(members, before.where(func(c *job) bool { return c.Parent == j.ID })...)
		}
	})
}

// parentsWait requires that no parent with an unfinished child becomes due.
func parentsWait(w *world, before, after *view) {
	for _, child := range after.where(func(j *job) bool { return j.Parent != 0 && j.unfinished() }) {
		if was, is := before.job(child.Parent), after.job(child.Parent); is.unfinished() && !is.parked() && (was.parked() || !was.unfinished()) {
			w.fail(after, "%v became due before the end of its child, %v", is, child)
		}
	}
}
