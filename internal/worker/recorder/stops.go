package recorder

import (
	"time"

	"github.com/rebasejobs/rebase/internal/payload"
	"github.com/rebasejobs/rebase/internal/worker/dispatch"
)

// The log lines of stopped runs. In each rolling deploy, an old worker stops the jobs that the new code has begun. These
// stops all have the same cause, so a task gets one line in a minute for them.

// stopLines has the latest line of each task about a Version that is too low.
type stopLines map[string]stopLine

type stopLine struct {
	at      time.Time
	omitted int // the stops since
}

// admit reports whether a stop gets a line, and how many stops of the task have got none since its last line.
func (s *stopLines) admit(task string, now time.Time) (omitted int, ok bool) {
	if *s == nil {
		*s = stopLines{}
	}
	last := (*s)[task]
	if now.Sub(last.at) < time.Minute {
		last.omitted++
		(*s)[task] = last
		return 0, false
	}
	(*s)[task] = stopLine{at: now}
	return last.omitted, true
}

// reportStop logs a run that has stopped with ErrMismatch.
func (r *Recorder) reportStop(a *dispatch.Attempt, now time.Time) {
	o := &a.Outcome
	fields := []any{"job_id", a.ID, "task", a.Task, "worker", r.Worker}
	v := o.Versions
	if v != nil {
		fields = append(fields, "job_version", v.OfJob, "needed_version", v.Needed, "worker_version", v.OfWorker)
	}
	if !v.TooLow() {
		r.Log.Warn("rebase: a job has stopped, because the code does not fit its stored steps",
			append(fields, "retry_in", o.Delay, "error", payload.Storable(o.Err, 500))...)
		return
	}
	if omitted, ok := r.stopLines.admit(a.Task, now); ok {
		r.Log.Warn("rebase: a job has stopped, because it needs a higher Version", append(fields, "omitted", omitted)...)
	}
}
