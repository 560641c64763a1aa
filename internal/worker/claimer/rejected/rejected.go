// Package rejected remembers the jobs whose claims the database rejects. Claims leave out a job that is set
// aside until it is due for another try: after 1 s, then after twice as long each time, up to 1 min.
//
// The memory belongs to one worker. A mark in the job's row is not possible, because the database would
// reject that update for the same reason.
package rejected

import (
	"encoding/json"
	"slices"
	"time"

	"github.com/rebasejobs/rebase/internal/loop"
)

const (
	// Limit is the maximum number of entries. Claims search the list of ids sequentially.
	Limit = 100

	longest = time.Minute // the limit of loop.Backoff
)

// A Job is set aside. If ID is 0, the entry stands for all jobs of the task.
type Job struct {
	ID    int64  `json:"id"`
	Task  string `json:"task"`
	Error string `json:"error"` // of the last claim

	Tries int       `json:"-"` // claims that were rejected
	until time.Time // of the next try
}

// A List contains the jobs that are set aside. Its zero value is empty. It does no locking.
type List struct {
	jobs      []Job                // in the order of their next try
	suspended map[string]time.Time // when a task was last suspended
}

// Len returns the number of entries.
func (l *List) Len() int { return len(l.jobs) }

// Add sets a job aside after its claim was rejected. If the list is full, the whole task is suspended instead. Add
// returns the entry, and whether it is new: then it is worth a line in the log.
func (l *List) Add(j Job, now time.Time) (added Job, isNew bool) {
	i := l.find(j.ID, j.Task)
	if i < 0 && j.ID != 0 && len(l.jobs) >= Limit {
		j.ID = 0
		i = l.find(0, j.Task)
	}
	if j.ID == 0 && l.Suspended(j.Task, now) {
		return j, false
	}
	if i >= 0 {
		j.Tries = l.jobs[i].Tries
		l.jobs = slices.Delete(l.jobs, i, i+1)
	}
	j.until = now.Add(loop.Backoff(j.Tries))
	j.Tries++
	at, _ := slices.BinarySearchFunc(l.jobs, j.until, func(o Job, t time.Time) int { return o.until.Compare(t) })
	l.jobs = slices.Insert(l.jobs, at, j)
	if i >= 0 {
		return j, false
	}
	return j, j.ID != 0 || l.newlySuspended(j.Task, now)
}

// newlySuspended reports whether the task was not suspended within the last minute. A task that has more rejected jobs
// than the list can hold is suspended again and again.
func (l *List) newlySuspended(task string, now time.Time) bool {
	last := l.suspended[task]
	if l.suspended == nil {
		l.suspended = map[string]time.Time{}
	}
	l.suspended[task] = now
	return now.Sub(last) > longest
}

// Claimed removes a job that was claimed, and the entry of its task.
func (l *List) Claimed(id int64, task string) {
	l.jobs = slices.DeleteFunc(l.jobs, func(j Job) bool { return j.is(id, task) || j.is(0, task) })
}

// Tries returns how many claims of the job were rejected.
func (l *List) Tries(id int64) int {
	if i := l.find(id, ""); i >= 0 {
		return l.jobs[i].Tries
	}
	return 0
}

// Suspended reports whether claims must leave out all jobs of the task.
func (l *List) Suspended(task string, now time.Time) bool {
	i := l.find(0, task)
	return i >= 0 && now.Before(l.jobs[i].until)
}

// Task returns the entry that stands for all jobs of a task, due or not; nil if there is none.
func (l *List) Task() *Job {
	if i := slices.IndexFunc(l.jobs, func(j Job) bool { return j.ID == 0 }); i >= 0 {
		return &l.jobs[i]
	}
	return nil
}

// IDs returns the jobs that claims must leave out. It forgets a job that could have been claimed for a minute:
// another worker has it, or it is gone.
func (l *List) IDs(now time.Time) (ids []int64) {
	l.jobs = slices.DeleteFunc(l.jobs, func(j Job) bool { return now.Sub(j.until) > longest })
	for _, j := range l.Waiting(now) {
		if j.ID != 0 {
			ids = append(ids, j.ID)
		}
	}
	return ids
}

// Waiting returns the entries that are not due yet.
func (l *List) Waiting(now time.Time) []Job {
	i := slices.IndexFunc(l.jobs, func(j Job) bool { return now.Before(j.until) })
	if i < 0 {
		return nil
	}
	return l.jobs[i:]
}

// Next returns the time of the next try, or loop.Never.
func (l *List) Next(now time.Time) time.Time {
	if w := l.Waiting(now); len(w) > 0 {
		return w[0].until
	}
	return loop.Never
}

// AwaitsSecondTry reports whether a job was rejected only once. The reason may have been another job that was running.
func (l *List) AwaitsSecondTry(now time.Time) bool {
	return slices.ContainsFunc(l.Waiting(now), func(j Job) bool { return j.Tries == 1 })
}

// MarshalJSON returns the entries, for the worker's row.
func (l *List) MarshalJSON() ([]byte, error) { return json.Marshal(l.jobs) }

// find returns the index of an entry, or -1.
func (l *List) find(id int64, task string) int {
	return slices.IndexFunc(l.jobs, func(j Job) bool { return j.is(id, task) })
}

// is reports whether the entry is that of the job or, if id is 0, that of the task.
func (j Job) is(id int64, task string) bool {
	if id == 0 {
		return j.ID == 0 && j.Task == task
	}
	return j.ID == id
}
