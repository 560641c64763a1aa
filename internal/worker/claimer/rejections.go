package claimer

import (
	"time"

	"github.com/rebasejobs/rebase/internal/worker/claimer/rejected"
	"github.com/rebasejobs/rebase/internal/worker/dispatch"
)

// Claims leave out the jobs that are set aside. The next heartbeat writes them into the worker's row, where Stats and
// Explain find them.

// setAside records jobs whose claims the database has rejected. If the whole task is suspended, its entry is the first,
// and the only one to be logged.
func (k *Claimer) setAside(jobs []rejected.Job) {
	var news []rejected.Job
	k.d.Lock()
	for _, j := range jobs {
		if j, isNew := k.rejected.Add(j, time.Now()); isNew {
			news = append(news, j)
			k.report.Now()
		}
	}
	k.d.Changed.Set()
	k.d.Unlock()
	for _, j := range news {
		if j.ID == 0 {
			k.Log.Error("rebase: the database rejects the claims of a task; trying again", "task", j.Task, "error", j.Error, "worker", k.Worker)
			return
		}
		k.Log.Error("rebase: the database rejects the claim of a job; the other jobs run, and it is tried again", "job_id", j.ID, "task", j.Task, "error", j.Error, "worker", k.Worker)
	}
}

// accepted removes the jobs of a committed claim from those that are set aside.
func (k *Claimer) accepted(c *dispatch.Claim) {
	k.d.Lock()
	defer k.d.Unlock()
	if k.rejected.Len() == 0 && len(k.rejections) == 0 {
		return
	}
	for i := range c.Attempts {
		a := &c.Attempts[i]
		k.rejected.Claimed(a.ID, a.Task)
		delete(k.rejections, a.Task)
	}
}

// RejectedJSONLocked returns the jobs that are set aside, as JSON for the worker's row. It returns nil if there are
// none.
func (k *Claimer) RejectedJSONLocked() []byte {
	if k.rejected.Len() == 0 {
		return nil
	}
	raw, _ := k.rejected.MarshalJSON() // strings and integers
	return raw
}

// RejectedTaskLocked returns the entry of a task whose claims the database rejects. It returns nil if there is none.
func (k *Claimer) RejectedTaskLocked() *rejected.Job { return k.rejected.Task() }

// RejectedLocked returns the first job that is set aside and not due for another try. It returns nil if there is none.
func (k *Claimer) RejectedLocked(now time.Time) *rejected.Job {
	if jobs := k.rejected.Waiting(now); len(jobs) > 0 {
		return &jobs[0]
	}
	return nil
}
