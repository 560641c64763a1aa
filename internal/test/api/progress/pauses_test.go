package progress

// Paused tasks. A story pauses one task at a time.

import (
	"github.com/rebasejobs/rebase"
)

func pauses() feature {
	paused := ""
	return feature{
		operations: []operation{{3, func(w *world) {
			if task := paused; task != "" {
				paused = ""
				w.step("ResumeTask "+task, func() error { return w.operator.ResumeTask(w.ctx, task) })
				return
			}
			paused = w.task()
			w.step("PauseTask "+paused, func() error { return w.operator.PauseTask(w.ctx, paused) })
		}}},
		holds: func(_ *world, _ *view, j *job) []rebase.Reason { return when(j.Task == paused, rebase.ReasonPaused) },
		check: func(w *world, before, after *view) {
			for _, r := range after.startedSince(before) {
				if r.Task == paused && !before.job(r.ID).claimed() {
					w.fail(after, "job %d of a paused task was claimed", r.ID)
				}
			}
		},
	}
}
