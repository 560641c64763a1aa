package selection

import (
	"context"
	"iter"
	"time"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/bridge"
	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/store/listing"
)

// A Reader reads jobs for one user.
type Reader struct {
	Queue    *rebase.Queue
	Pool     pg.Pool           // the queue's pool
	Redact   func(*rebase.Job) // removes the data that no user may see; can be nil
	Operator string            // "" if the user may only read
	Now      time.Time         // the current time, by the database's clock
}

// Hide removes the text that this user may not see from a job. Redact comes first, because it may decide by the payload
// or by Meta whether to hide a field that readers see.
func (r *Reader) Hide(j *rebase.Job) {
	if r.Redact != nil {
		r.Redact(j)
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

// VisibleLane returns a lane as this user may see it, and reports whether this is the whole lane. Only then can an
// address contain it.
func (r *Reader) VisibleLane(task, lane string) (text string, whole bool) {
	j := &rebase.Job{Task: task, Lane: lane}
	r.Hide(j)
	return j.Lane, j.Lane == lane
}

// Hidden replaces an error that a user may not see.
const Hidden = "an error that you may not see"

// Rejection returns an error of the database that belongs to no visible job, as this user may see it. Redact cannot
// remove data from it.
func (r *Reader) Rejection(text string) string {
	if !r.SeesAll() {
		return Hidden
	}
	return text
}

// Texts reports whether this user may search errors, payloads and Meta.
func (r *Reader) Texts() bool { return r.Operator != "" }

// SeesAll reports whether this user may see data that is not a part of a Job, such as checkpoints. Redact cannot remove
// anything from it.
func (r *Reader) SeesAll() bool { return r.Operator != "" && r.Redact == nil }

// VisibleSequence is VisibleLane for the name of a sequence.
func (r *Reader) VisibleSequence(task, sequence string) (text string, whole bool) {
	j := &rebase.Job{Task: task, Sequence: sequence}
	r.Hide(j)
	return j.Sequence, j.Sequence == sequence
}

// ByID returns the jobs that exist among these, as this user may see them, and without payloads and results.
func (r *Reader) ByID(ctx context.Context, ids []int64) (map[int64]*rebase.Job, error) {
	return r.byID(ctx, ids, listing.NoPayloads)
}

func (r *Reader) byID(ctx context.Context, ids []int64, payloads listing.Payloads) (map[int64]*rebase.Job, error) {
	if len(ids) == 0 {
		return nil, nil
	}
	jobs := map[int64]*rebase.Job{}
	for j, err := range Jobs(ctx, r.Queue, rebase.Filter{IDs: rebase.IDs(ids...)}, r.View(payloads)) {
		if err != nil {
			return nil, err
		}
		jobs[j.ID] = j
		r.Hide(j)
		if payloads == listing.NoPayloads { // Redact has needed them
			j.Payload = nil
			j.Result = nil
		}
	}
	return jobs, nil
}

// Jobs is Queue.Jobs with a view. The jobs are not redacted.
func Jobs(ctx context.Context, q *rebase.Queue, f rebase.Filter, v listing.View) iter.Seq2[*rebase.Job, error] {
	return bridge.Jobs(ctx, q, f, v).(iter.Seq2[*rebase.Job, error])
}

// redactedPage bounds the memory of a statement that reads whole jobs. It is one more than the jobs on a page of the
// dashboard.
const redactedPage = 51

// View returns the view for jobs that Hide gets. Redact needs whole jobs: it may parse the payload, or remove its
// values from errors.
func (r *Reader) View(shown listing.Payloads) listing.View {
	switch {
	case r.Redact != nil:
		return listing.View{Payloads: listing.WholePayloads, Page: redactedPage, HideLanes: true}
	case !r.Texts():
		return listing.View{Payloads: listing.NoPayloads}
	}
	return listing.View{Payloads: shown}
}
