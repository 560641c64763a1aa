package symptom

import (
	"math"
	"slices"
	"time"

	"github.com/rebasejobs/rebase/internal/upkeep/activity"
)

// Compares a task's harmed jobs with its successes. A job is harmed if it has ended without success, or should have
// ended long ago. A task has a shortfall if the harmed jobs are many, compared with the successes of the same time. The
// time counts from each harmed job, so neither an old straggler nor a good yesterday hides an outage, and no harm
// leaves a window by ageing.

// The fates of the jobs of a shortfall.
const (
	Dead       = "dead"
	Failing    = "failing"
	Unfinished = "unfinished"
)

// ManyJobs is the number of lost jobs that is large for any task.
const ManyJobs = 20

// A harm is a job of a sample that has not got what it should.
type harm struct {
	id    int64
	lane  string
	since time.Time
	jobs  float64 // the number of jobs that it represents
}

type harms []harm

func (h harms) jobs() int {
	sum := 0.0
	for _, one := range h {
		sum += one.jobs
	}
	return int(math.Round(sum))
}

func bySince(x, y harm) int { return x.since.Compare(y.since) }

// began returns the time of the oldest harm. There must be one.
func (h harms) began() time.Time { return slices.MinFunc(h, bySince).since }

// manyErrors reports whether failed jobs are many, compared with the successes of the same time. More jobs need a
// smaller share.
func manyErrors(jobs, successes float64) bool {
	half := jobs >= 3 && jobs >= successes
	tenth := jobs >= 10 && 9*jobs >= successes
	return half || tenth
}

// manyWaits needs a larger share, because some waits of a healthy task never end.
func manyWaits(jobs, successes float64) bool {
	all := jobs >= 5 && successes == 0
	third := jobs >= 10 && 2*jobs >= successes
	return all || third
}

// excess returns the longest list of the newest harms that are many, or nil.
func (e *examination) excess(t *Task, list harms, many func(jobs, successes float64) bool) harms {
	slices.SortStableFunc(list, bySince)
	for i, h := range list {
		if many(float64(list[i:].jobs()), e.successes(t.Task, h.since)) {
			return list[i:]
		}
	}
	return nil
}

// lingers reports whether a job without an error needs far longer than is usual. The age excludes the time for which the
// job has waited for a slot, because the symptom of late jobs reports that wait.
func (e *examination) lingers(t *Task, j returnedJob) bool {
	if t.Usual == 0 || j.paused || j.failures > 0 || j.planned() {
		return false
	}
	age := e.ago(j.quietSince())
	if !j.running {
		age -= e.ago(j.runAt)
	}
	return age/3 >= t.Usual && age >= max(quietFor, t.StartWithin)
}

// setLingering sets the symptom of jobs that linger, if they are many. It reports whether many of them have been
// snoozing for too long. Other waits are never a shortfall: the absence of a signal looks like a weekend, and the
// caller has chosen a debounce.
func (e *examination) setLingering(t *Task) (snoozes bool) {
	s := e.of(t.Task)
	var list, snoozing harms
	for _, j := range s.sample {
		if !e.lingers(t, j) {
			continue
		}
		h := harm{j.id, j.lane, j.quietSince(), j.jobs}
		list = append(list, h)
		if j.runs > 1 && j.awaits == nil && e.ago(h.since) >= TooLong {
			snoozing = append(snoozing, h)
		}
	}
	if many := e.excess(t, list, manyWaits); many != nil {
		list = many
	} else if list.jobs() < ManyJobs {
		return false
	}
	t.Lingering = list.jobs()
	if t.Hanging+t.Unreceived == 0 {
		t.Stuck = max(t.Stuck, e.ago(list[0].since))
		t.StuckJob = list[0].id
	}
	s.harms = append(s.harms, snoozing...)
	return e.excess(t, snoozing, manyWaits) != nil
}

// recoveredFor returns the time since the last failure of a task that has recovered, or 0. It is the only rule for
// that question. A task has recovered if so many jobs have succeeded since then that five of them would have failed at
// the earlier rate. After ten minutes, one success is enough.
func (e *examination) recoveredFor(t *Task) time.Duration {
	s, past := e.of(t.Task), e.past[t.Task]
	bad := slices.IndexFunc(past, func(p activity.Period) bool { return p.Retried+p.Dead > 0 })
	if bad < 0 {
		return 0
	}
	// The figures have no exact times, are written late, and lack crashes. A retry that succeeds leaves the sample, so
	// the sample only moves the time forward. Otherwise a task that has recovered could seem to fail again.
	last := s.dead.newest
	sampleMissesJobs := t.Capped || slices.ContainsFunc(s.sample, func(j returnedJob) bool { return j.jobs > 1 })
	if last.Before(past[bad].Start) || sampleMissesJobs && last.Before(past[bad].End) {
		last = past[bad].End
	}
	for _, j := range s.sample {
		if j.failures > 0 && j.runAt.After(e.At) && j.updated.After(last) {
			last = j.updated
		}
	}
	successes := 0
	for _, j := range s.ended {
		if !j.cancelled && j.finished.After(last) {
			successes++
		}
	}
	successes = max(successes, past[:bad].Since(last.Add(time.Minute)).Total().Succeeded)
	before := past[bad:].Since(past[bad].End.Add(-recently)).Total()
	likely := successes*(before.Retried+before.Dead) >= 5*before.Runs
	if likely || successes > 0 && e.ago(last) >= recently {
		return e.ago(last)
	}
	return 0
}

// keepsFailing reports whether many jobs have failed again and again. One or two failures of a job are ordinary.
func (e *examination) keepsFailing(t *Task) bool {
	if t.RecoveredFor >= recently { // a page must not end between two bursts of retries
		return false
	}
	var list harms
	for _, j := range e.of(t.Task).sample {
		if since := j.failingSince(e.At); j.failures >= 3 && e.ago(since) >= quietFor {
			list = append(list, harm{j.id, j.lane, since, j.jobs})
		}
	}
	if l := e.failedLapse(t); l.jobs > 0 && e.ago(l.since) >= quietFor {
		list = append(list, harm{since: l.since, jobs: float64(l.jobs)})
	}
	return e.excess(t, list, manyErrors) != nil
}

// dies reports whether many jobs have become dead letters, in the last minutes or in the last hour.
func (e *examination) dies(t *Task) bool {
	latest := e.past[t.Task].Since(e.At.Add(-quietFor)).Total()
	dead := min(latest.Dead, t.Failed) // the figures still contain redriven jobs
	// Failed comes from the table, so the successes must include those that the figures still lack.
	lastMinute := e.of(t.Task).minute.succeeded
	tenth := dead >= 10 && 9*dead >= max(latest.Succeeded, lastMinute)
	return tenth || manyErrors(float64(t.Failed), float64(max(t.Succeeded, lastMinute)))
}

// setOutcome sets the shortfall. It needs the results of setFailing and setStuck.
func (e *examination) setOutcome(t *Task) {
	t.RecoveredFor = e.recoveredFor(t)
	snoozes := e.setLingering(t)
	down := t.FailingFor >= recently
	hasRetries := t.Failing > 0 || t.Capped
	switch {
	case e.dies(t):
		t.Shortfall = Dead
	case down && hasRetries, e.keepsFailing(t):
		t.Shortfall = Failing
	case down && !t.LastFailed.IsZero():
		t.Shortfall = Dead
	case snoozes:
		t.Shortfall = Unfinished
	}
}
