package recorder

import (
	"time"

	"github.com/rebasejobs/rebase/internal/payload"
	"github.com/rebasejobs/rebase/internal/worker/dispatch"
)

// The log lines of stopped runs. In each rolling deploy, an old worker stops the jobs that the new code has begun. These
// stops all have the same cause, so a task gets one line in a minute for them.

// A stopLine is the latest line of a task about a Version that is too low.
type stopLine struct {
	at      time.Time
	omitted int // the stops since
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
	if r.stopLines == nil {
		r.stopLines = map[string]stopLine{}
	}
	last := r.stopLines[a.Task]
	if now.Sub(last.at) < time.Minute {
		r.stopLines[a.Task] = stopLine{at: last.at, omitted: last.omitted + 1}
		return
	}
	r.stopLines[a.Task] = stopLine{at: now}
	r.Log.Warn("rebase: a job has stopped, because it needs a higher Version", append(fields, "omitted", last.omitted)...)
}
