package health

import (
	"fmt"
	"slices"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/display/action"
	"github.com/rebasejobs/rebase/internal/display/format"
	"github.com/rebasejobs/rebase/internal/store/listing"
)

// Jobs that wait for a dead letter. The advice is checked against the jobs: a retry that the queue would refuse, or
// that would do the work a second time, is not recommended.

// blocked describes all jobs that wait for dead letters of a task, by the oldest dead letter.
func (st *state) blocked(t TaskStats) Finding {
	sequences := slices.DeleteFunc(slices.Clone(st.Blocked), func(b rebase.BlockedSequence) bool { return b.Task != t.Task })
	slices.SortStableFunc(sequences, func(x, y rebase.BlockedSequence) int { return x.Since.Compare(y.Since) })
	if len(sequences) == 0 && t.AwaitedDeadLetter == 0 {
		return Finding{Kind: KindRejected, Task: t.Task, cause: "rejected " + t.Task} // the notice has the text
	}
	if len(sequences) == 0 {
		x := st.explain(t.AwaitedDeadLetter)
		f := Finding{Kind: KindDependencyFailed, Short: "jobs wait for a dead letter of " + t.Task, Task: t.Task, Job: t.AwaitedDeadLetter, cause: deadLettersOf(t.Task),
			Strong: "Jobs with After wait", Rest: fmt.Sprintf(" for job %d of %s, which failed for good%s.", t.AwaitedDeadLetter, t.Task, with(x.Job.LastError))}
		st.adviseRetry(&f, x)
		return f
	}
	b := sequences[0]
	x := st.explain(b.ID)
	j := x.Job
	f := Finding{Kind: KindSequenceBlocked, Short: "a sequence of " + b.Task + " is blocked", Task: b.Task, Job: b.ID, cause: deadLettersOf(t.Task),
		Strong: jobsWait(b.Waiting, b.Waiting >= rebase.BlockedCap),
		Rest:   fmt.Sprintf(" behind job %d of %s, which failed for good%s.", b.ID, b.Task, with(j.LastError))}
	f.Text = st.sequence(&f, j) + " has been blocked for " + st.age(b.Since) + ": "
	if j.Sequence != "" {
		f.Short = "sequence " + format.Short(60, j.Sequence) + " is blocked"
	}
	st.adviseRetry(&f, x)
	if len(sequences) == 1 {
		return f
	}
	f.Short = format.Capped(len(sequences), rebase.BlockedCap) + " sequences of " + t.Task + " are blocked"
	f.Rest += " In all, " + f.Short + "."
	if f.Action == RetryJob {
		f.Action = Redrive
		f.Next = "Fix the cause, and redrive these dead letters."
		f.caution = ""
		for _, b := range sequences {
			f.redriven = append(f.redriven, b.ID)
		}
	}
	return f
}

// sequence names the sequence of a job that this user may see, for the start of a sentence. It adds a whole name to the
// finding.
func (st *state) sequence(f *Finding, j *rebase.Job) string {
	if j.Sequence == "" {
		return "A sequence"
	}
	if st.sequences[j.ID] == j.Sequence {
		f.Sequence = j.Sequence
	}
	return "Sequence “" + format.Short(60, j.Sequence) + "”"
}

// A twin is another job with the idempotency key of a dead letter.
type twin struct {
	ID     int64
	Status rebase.Status
	Misses bool // the dead letter has signals to its key, which the twin has not got
}

// twinSQL returns the unfinished twin of the dead letter $1 by jobs_key. If there is none, it searches for one that has
// succeeded. No index has the keys of those, so it reads the 1,000 jobs after the dead letter, and the newest 1,000
// jobs, by the primary key.
const twinSQL = `
select x.id, x.status, d.signalled
from (select j.id, j.task, j.key_hash, ` + listing.SignalledSQL + ` as signalled from rebase.jobs j where j.id = $1 and j.key_hash is not null limit 1) d
cross join lateral (
  (select p.id, p.status from rebase.jobs p where p.finished_at is null and p.task = d.task and p.key_hash = d.key_hash and p.id <> d.id)
  union all
  select s.id, s.status
  from (
    (select p.id, p.status, p.task, p.key_hash from rebase.jobs p where p.id > d.id order by p.id limit 1000)
    union all
    (select p.id, p.status, p.task, p.key_hash from rebase.jobs p where p.id > d.id order by p.id desc limit 1000)
  ) s
  where s.status = 'succeeded' and s.task = d.task and s.key_hash = d.key_hash and not d.signalled
  limit 1
) x`

// adviseRetry sets the next step for a dead letter.
func (st *state) adviseRetry(f *Finding, x *rebase.Explanation) {
	j := x.Job
	twins := rows[twin](st, twinSQL, j.ID)
	needs := func(r action.Repair) bool {
		return len(twins) > 0 && r == action.RepairOf(listing.Left{ID: j.ID, Other: twins[0].ID, InSequence: f.Kind == KindSequenceBlocked, Signalled: twins[0].Misses})
	}
	switch {
	case st.err != nil || j.Status != rebase.StatusFailed:
		f.Next = fmt.Sprintf("Examine job %d.", f.Job)
	case needs(action.Repeat):
		f.Next = fmt.Sprintf("Job %d is older and has the same key. When it has ended, retry job %d.", twins[0].ID, j.ID)
	case needs(action.KeepBoth):
		f.Next = fmt.Sprintf("Job %d is newer and has the same key, but not the same signals. When it has ended, retry job %d.", twins[0].ID, j.ID)
	case len(twins) > 0 && twins[0].Status == rebase.StatusSucceeded:
		f.Action = MarkSucceeded
		f.Next = fmt.Sprintf("Job %d has the same key and has succeeded, so a retry would do the work twice. Mark job %d as succeeded.", twins[0].ID, j.ID)
	case len(twins) > 0 && twins[0].Status == rebase.StatusRunning:
		f.Next = fmt.Sprintf("Job %d has the same key and is running. If it succeeds, mark job %d as succeeded.", twins[0].ID, j.ID)
	case needs(action.KeepNewer):
		f.Next = fmt.Sprintf("Job %d is newer and has the same key. If it succeeds, mark job %d as succeeded.", twins[0].ID, j.ID)
		if len(x.Steps) > 0 {
			f.Next += " The newer job repeats its steps."
		}
	case needs(action.DropCopy):
		f.Action = RetryInstead
		f.Twin = twins[0].ID
		f.Next = fmt.Sprintf("Job %d cannot be retried, because job %d has its key. Fix the cause, delete job %[2]d, and retry job %[1]d. "+
			"The payload and the signals of job %[2]d are lost, and jobs that have it in After are cancelled.", j.ID, f.Twin)
	default:
		f.Action = RetryJob
		f.Next = "Fix the cause, and retry that job. To continue without its work, mark it as succeeded."
	}
	retries := f.Action == RetryJob || f.Action == RetryInstead
	if retries && len(x.Subscribers) > 0 && len(x.Steps) > 0 {
		f.caution = " A retry skips the stored steps, even if a subscriber of the failure has undone them."
	}
}
