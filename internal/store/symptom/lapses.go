package symptom

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/upkeep/activity"
)

// Expiry must hide no outage. It removes the late and the failing jobs by which the other symptoms are measured, so the
// sweep records them as lapses; see rebase.note_lapses. A job that waits or fails now continues the latest series of such
// jobs. Without such a job, a lapse is a symptom only while it is recent and the task has no worker. So last night's
// expiries do not page.

const (
	// lapseGap is the time without an expiry that ends a series, as in rebase.note_lapses.
	lapseGap = 15 * time.Minute
	// shortWait is a wait that jobs also have in a healthy queue.
	shortWait = 5 * time.Second
)

// A lapse is a series of jobs that have expired.
type lapse struct {
	failed bool // the jobs had failed; otherwise they were free to start
	jobs   int
	since  time.Time // when the first job began to wait or to fail
	last   time.Time // the latest expiry
}

// lapsesSQL returns the lapses of the tasks $1, and all recent ones. It relies on the primary key.
//
// If no worker is alive ($2), no sweep records the jobs that enqueues have ended for their keys. Their reminders are then
// still the oldest ones.
const lapsesSQL = `
select a.task, a.slot = 1, a.runs, a.start - a.longest_wait * interval '1 s', a.start
from rebase.activity a
where a.span = -1 and (a.task = any($1::text[]) or a.start > now() - $3::interval)
union all
select j.task, false, count(*), min(j.run_at), now()
from (select e.job from rebase.expiry_reminders e where $2::boolean and e.at <= now() order by e.at limit 100) e
cross join lateral (select p.task, p.status, p.run_at, p.expires_at, p.finished_at from rebase.jobs p where p.id = e.job limit 1) j
where j.status = 'cancelled' and j.run_at < j.expires_at and j.expires_at <= j.finished_at
group by j.task`

func (e *examination) readLapses() pg.Statement {
	tasks := e.tasksWith(func(t *Task) bool { return t.Ready+t.Retrying > 0 })
	return collect(e, func(s *signs) *[]lapse { return &s.lapses }, func(l *lapse) []any {
		return []any{&l.failed, &l.jobs, &l.since, &l.last}
	}, lapsesSQL, tasks, len(e.Workers) == 0, pg.Interval(lapseGap))
}

// addUnserved adds the tasks without a worker whose jobs have recently expired. Those without jobs need their figures.
func (e *examination) addUnserved(ctx context.Context, pool pg.Pool) error {
	var jobless []string
	for task := range e.signs {
		serves := func(w rebase.WorkerStats) bool { return slices.Contains(w.Tasks, task) }
		if e.continued(task, false, 0).jobs == 0 || slices.ContainsFunc(e.Workers, serves) {
			continue
		}
		if !e.task(task).hasJobs() {
			jobless = append(jobless, task)
		}
	}
	if jobless == nil {
		return nil
	}
	return pool.Read(ctx, activity.ReadPast(jobless, e.past))
}

// continued returns the longest lapse of a kind that a job continues, if that job has waited or failed for the time. It
// returns the zero value if there is none.
func (e *examination) continued(task string, failed bool, lasted time.Duration) (longest lapse) {
	for _, l := range e.of(task).lapses {
		continues := l.failed == failed && e.ago(l.last) <= lasted+lapseGap
		if continues && (longest.jobs == 0 || l.since.Before(longest.since)) {
			longest = l
		}
	}
	return longest
}

// failedLapse returns the lapse that the task's failing jobs continue, or the zero value.
func (e *examination) failedLapse(t *Task) lapse {
	if t.FailingJob == 0 {
		return lapse{}
	}
	return e.continued(t.Task, true, e.ago(t.FailingSince))
}

// setExpired lets a waiting job inherit the wait of those that have expired since the task's last success. It needs the
// results of setFailing and setLate.
func (e *examination) setExpired(t *Task) {
	t.ExpiredFailing = e.failedLapse(t).jobs
	l := e.continued(t.Task, false, t.Late)
	stillWaits := t.Workers == 0 || t.Ready > 0 && t.Late >= shortWait
	if l.jobs == 0 || t.Paused || !stillWaits {
		return
	}
	s, past := e.of(t.Task), e.past[t.Task]
	waited := e.ago(l.since)
	if i := slices.IndexFunc(past, func(p activity.Period) bool { return p.Succeeded > 0 }); i >= 0 {
		waited = min(waited, e.ago(past[i].End))
	}
	for _, j := range s.ended { // the figures are written late
		if !j.cancelled {
			waited = min(waited, e.ago(j.finished))
		}
	}
	idle := waited
	if len(past) > 0 {
		idle = min(idle, e.ago(past[0].End))
	}
	// A task with long jobs has no success for a while, and is only overloaded.
	runs := slices.ContainsFunc(s.running, func(j runningJob) bool { return cmp.Or(j.lost, j.hung) == nil })
	runsInVain := idle < waited
	if waited <= t.Behind || runs && !runsInVain {
		return
	}
	t.Late = max(t.Late, waited)
	t.Behind = waited
	t.Stalled = t.Stalled || !runs && idle >= recently
	t.Expired = l.jobs
	t.ExpiredFor = e.ago(l.since)
}
