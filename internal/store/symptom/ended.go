package symptom

import (
	"slices"
	"time"

	"github.com/rebasejobs/rebase/internal/pg"
)

// A sample of the jobs that have succeeded or were cancelled. It shows how long a task's jobs usually need, how many
// are cancelled, and which lanes work. No index has these jobs by task, so the sample can miss a rare task in a busy
// queue.

const fewEnded = 3 // fewer jobs do not show what is usual

type endedJob struct {
	lane                   string
	created, due, finished time.Time
	cancelled              bool
	byHandler              bool
}

// endedSQL divides the past into 11 periods of growing length, and reads the first and the last 60 jobs of each by
// jobs_finished_at. It leaves out jobs that were withdrawn before they were due.
const endedSQL = `
select x.task, x.lane, x.created_at, x.run_at, x.finished_at, x.status = 'cancelled', x.fence < 0
from (
  select now() - u.hours * interval '1 hour' as since, now() - lag(u.hours, 1, 0::float8) over (order by u.hours) * interval '1 hour' as until
  from unnest('{0.25, 0.5, 1, 2, 4, 8, 16, 24, 36, 60, 720}'::float8[]) u (hours)
) b
cross join lateral (
  (` + endedInPeriodSQL + ` order by p.finished_at limit 60)
  union
  (` + endedInPeriodSQL + ` order by p.finished_at desc limit 60)
) x
where isfinite(x.created_at) and (x.status = 'succeeded' or x.runs > 0 or x.run_at <= x.finished_at)
order by x.finished_at, x.id`

const endedInPeriodSQL = `
  select p.id, p.task, p.lane, p.status, p.fence, p.runs, p.run_at, p.created_at, p.finished_at
  from rebase.jobs p
  where not p.dead and p.finished_at > b.since and p.finished_at <= b.until`

func (e *examination) readEnded() pg.Statement {
	return collect(e, func(s *signs) *[]endedJob { return &s.ended }, func(j *endedJob) []any {
		return []any{&j.lane, &j.created, &j.due, &j.finished, &j.cancelled, &j.byHandler}
	}, endedSQL)
}

// usual returns the time from the enqueue within which 19 of 20 successful jobs have ended, or 0 if it is unknown.
func (e *examination) usual(task string) time.Duration {
	var times []time.Duration
	for _, j := range e.of(task).ended {
		if !j.cancelled {
			times = append(times, e.ago(j.created)-e.ago(j.finished))
		}
	}
	if len(times) < fewEnded {
		return 0
	}
	slices.Sort(times)
	return max(times[len(times)*19/20], time.Second)
}

// onlyDelayed reports whether a job that has never run waits for its original time. Debounce records no time in the
// row. Its signs are that the row was replaced, or that most jobs of the task have had at least the delay that this one
// has left.
func (e *examination) onlyDelayed(task string, j returnedJob) bool {
	if j.runs+j.failures > 0 || j.replaced {
		return false
	}
	ended := e.of(task).ended
	delayed := 0
	for _, other := range ended {
		if other.due.Sub(other.created) >= max(j.runAt.Sub(e.At), time.Second)/2 {
			delayed++
		}
	}
	return 2*delayed <= len(ended)
}

// successes estimates the successes of a task since a time. The figures cover a day, and the days before count like
// that one.
func (e *examination) successes(task string, since time.Time) float64 {
	since = since.Add(-time.Minute)
	days := max(e.ago(since).Hours()/24, 1)
	sampled := 0.0
	for _, j := range e.of(task).ended {
		if !j.cancelled && j.finished.After(since) {
			sampled++
		}
	}
	return max(days*float64(e.past[task].Since(since).Total().Succeeded), sampled)
}

// withoutCleanUps removes the cancellations by callers if they happened on few occasions. An operator has then decided
// them.
func withoutCleanUps(jobs []endedJob) []endedJob {
	byCaller := func(j endedJob) bool { return j.cancelled && !j.byHandler }
	occasions := map[time.Time]bool{}
	for _, j := range jobs {
		if byCaller(j) {
			occasions[j.finished.Truncate(recently)] = true
		}
	}
	if len(occasions) >= 4 {
		return jobs
	}
	return slices.DeleteFunc(slices.Clone(jobs), byCaller)
}

// cancelled returns the number of cancelled jobs if they are the majority of the sample, or of its last hours.
// Otherwise it returns 0.
func (e *examination) cancelled(task string) int {
	jobs := withoutCleanUps(e.of(task).ended)
	for _, span := range []time.Duration{pg.MaxDelay, 6 * time.Hour, time.Hour} {
		jobs = slices.DeleteFunc(slices.Clone(jobs), func(j endedJob) bool { return e.ago(j.finished) > span })
		n := len(slices.DeleteFunc(slices.Clone(jobs), func(j endedJob) bool { return !j.cancelled }))
		if n >= ManyJobs && 2*n >= len(jobs) {
			return n
		}
	}
	return 0
}
