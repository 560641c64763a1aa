package activity

import (
	"time"

	"github.com/rebasejobs/rebase/internal/pg"
)

// The last day of a task as one list of periods, from which Stats derives how fast jobs leave, and since when they
// fail.

// A Period is a minute or half an hour in which jobs have run.
type Period struct {
	Start, End time.Time
	Sum
}

// A Past contains the periods of a task, the newest first. Minutes cover the last hour, and half hours the time before
// it. A half hour can overlap the oldest minutes.
type Past []Period

// pastSQL relies on the primary key.
const pastSQL = `
select a.task, a.start, a.span, a.runs, a.succeeded, a.retried, a.dead, a.waited, a.ran, a.longest_wait, a.longest_run
from rebase.activity a
where a.span in (60, 1800) and a.task = any($1::text[]) and a.start between now() - interval '1 day' and now()
and (a.span = 60) = (a.start > now() - interval '1 hour')
order by a.start desc`

// ReadPast returns the statement that reads the past of the tasks into an empty map.
func ReadPast(tasks []string, into map[string]Past) pg.Statement {
	var task string
	var span int
	var p Period
	return pg.Statement{SQL: pastSQL, Args: []any{tasks}, Rows: pg.Each(func() {
		p.End = p.Start.Add(time.Duration(span) * time.Second)
		into[task] = append(into[task], p)
	}, &task, &p.Start, &span, &p.Runs, &p.Succeeded, &p.Retried, &p.Dead, &p.Waited, &p.Ran, &p.LongestWait, &p.LongestRun)}
}

// Since returns the periods that end after t.
func (p Past) Since(t time.Time) Past {
	for i := range p {
		if !p[i].End.After(t) {
			return p[:i]
		}
	}
	return p
}

// Failing returns the newest periods in each of which nine in ten runs have failed, and the end of the period before
// them.
func (p Past) Failing() (failing Past, fineUntil time.Time) {
	for i := range p {
		if 10*(p[i].Retried+p[i].Dead) < 9*p[i].Runs {
			return p[:i], p[i].End
		}
	}
	return p, time.Time{}
}

// Resumed returns the approximate end of the latest gap in which no job ran. It ignores gaps that are shorter than least.
// If jobs ran until 9:00 and again from 11:00, it returns about 11:00. Without such a gap, it returns zero.
// running is the start of the oldest run that the periods may lack, or zero.
func (p Past) Resumed(running time.Time, least time.Duration) time.Time {
	since := running
	for i := range p {
		if since.Sub(p[i].End) >= least {
			return since
		}
		began := p[i].Start.Add(-time.Duration(p[i].LongestRun * float64(time.Second)))
		if since.IsZero() || began.Before(since) {
			since = began
		}
	}
	return time.Time{}
}

// Start returns the start of the oldest period. There must be one.
func (p Past) Start() time.Time { return p[len(p)-1].Start }

// Total returns the sum of the periods.
func (p Past) Total() (total Sum) {
	for i := range p {
		total.Add(p[i].Sum)
	}
	return total
}
