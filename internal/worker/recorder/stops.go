package recorder

import (
	"time"

	"github.com/rebasejobs/rebase/internal/payload"
	"github.com/rebasejobs/rebase/internal/worker/dispatch"
)

// The log lines of stopped runs. In each rolling deploy, an old worker stops the jobs that the new code has begun, or has
// sealed with a new key. These stops all have the same cause, so a task gets one line in a minute for each of the two.

// A stopCause is the message about a cause that many jobs of a task share.
type stopCause struct{ task, message string }

// A stopLine is the latest line about a stopCause.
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
	switch {
	case v.TooLow():
		r.reportCause(stopCause{a.Task, "rebase: a job has stopped, because it needs a higher Version"}, now, fields)
	case payload.NeedsKey(o.Cause):
		r.reportCause(stopCause{a.Task, "rebase: a job has stopped, because the worker lacks a key of package sealed"}, now,
			append(fields, "error", payload.Storable(o.Err, 500)))
	default:
		r.Log.Warn("rebase: a job has stopped, because the code does not fit its stored steps",
			append(fields, "retry_in", o.Delay, "error", payload.Storable(o.Err, 500))...)
	}
}

// reportCause logs a stop, unless the cause has had a line within a minute.
func (r *Recorder) reportCause(cause stopCause, now time.Time, fields []any) {
	if r.stopLines == nil {
		r.stopLines = map[stopCause]stopLine{}
	}
	last := r.stopLines[cause]
	if now.Sub(last.at) < time.Minute {
		r.stopLines[cause] = stopLine{at: last.at, omitted: last.omitted + 1}
		return
	}
	r.stopLines[cause] = stopLine{at: now}
	r.Log.Warn(cause.message, append(fields, "omitted", last.omitted)...)
}
