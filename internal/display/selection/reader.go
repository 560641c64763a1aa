package selection

import (
	"context"
	"time"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/pg"
)

// A Reader reads jobs for one user.
type Reader struct {
	Queue    *rebase.Queue
	Pool     pg.Pool           // the queue's pool
	Redact   func(*rebase.Job) // removes the data that no user may see; can be nil
	Operator string            // "" if the user may only read
	Now      time.Time         // the current time, by the database's clock
}

// Hide removes the text that this user may not see from a job.
func (r *Reader) Hide(j *rebase.Job) {
	if r.Redact != nil {
		r.Redact(j)
		return
	}
	if r.Operator == "" {
		j.Payload = nil
		j.Meta = nil
		j.Result = nil
		j.LastError = ""
		j.Progress.Note = ""
		for i := range j.History {
			j.History[i].Error = ""
		}
	}
}

// VisibleLane returns a lane as this user may see it, and reports whether this is the whole lane. Only then can an address contain it.
func (r *Reader) VisibleLane(task, lane string) (text string, whole bool) {
	j := &rebase.Job{Task: task, Lane: lane}
	r.Hide(j)
	return j.Lane, j.Lane == lane
}

// Hidden replaces an error that a user may not see.
const Hidden = "an error that you may not see"

// Rejection returns an error of the database that belongs to no visible job, as this user may see it. Redact cannot remove data from it.
func (r *Reader) Rejection(text string) string {
	if !r.SeesAll() {
		return Hidden
	}
	return text
}

// Texts reports whether this user may search errors, payloads and Meta.
func (r *Reader) Texts() bool { return r.Operator != "" || r.Redact != nil }

// SeesAll reports whether this user may see data that is not a part of a Job, such as checkpoints. Redact cannot remove anything from it.
func (r *Reader) SeesAll() bool { return r.Operator != "" && r.Redact == nil }

// VisibleSequence is VisibleLane for the name of a sequence.
func (r *Reader) VisibleSequence(task, sequence string) (text string, whole bool) {
	j := &rebase.Job{Task: task, Sequence: sequence}
	r.Hide(j)
	return j.Sequence, j.Sequence == sequence
}

// ByID returns the jobs that exist among these, as this user may see them.
func (r *Reader) ByID(ctx context.Context, ids []int64) (map[int64]*rebase.Job, error) {
	if len(ids) == 0 { // a filter without ids selects every job
		return nil, nil
	}
	jobs := map[int64]*rebase.Job{}
	for j, err := range r.Queue.Jobs(ctx, rebase.Filter{IDs: ids}) {
		if err != nil {
			return nil, err
		}
		jobs[j.ID] = j
		r.Hide(j)
	}
	return jobs, nil
}
