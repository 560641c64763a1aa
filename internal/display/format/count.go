package format

import (
	"strconv"
	"time"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/store/symptom"
)

// The numbers of Stats, and the trend of a backlog. Stats has one mark for all numbers of a task, and one for all dead
// letters. This file decides to which of the numbers a mark applies, by the rules of package census.

// A Count is a number of jobs with its precision. The zero value is exactly 0.
type Count struct {
	N         int
	precision precision
}

// A sum has the greatest precision value among its parts.
type precision int

const (
	exact precision = iota
	estimated
	minimum
)

// fewToEstimate is the number below which a count is never an estimate.
const fewToEstimate = 100

// Pending returns n, which is a number of ready, scheduled or parked jobs of the task.
func Pending(t *rebase.TaskStats, n int) Count {
	switch {
	case !t.Estimated:
		return Count{n, exact}
	case onlyExamined(t):
		return Count{n, minimum}
	case n < fewToEstimate, n <= rebase.StatsCap && max(t.Ready, t.Scheduled) > rebase.StatsCap: // the mark is for the large number
		return Count{n, exact}
	}
	return Count{n, estimated}
}

// onlyExamined reports whether the numbers of a task cover only the jobs that Stats has examined, as after an estimate
// that has failed. These are the jobs in Attempts, and the oldest ready ones.
func onlyExamined(t *rebase.TaskStats) bool {
	examined := symptom.ManyJobs
	for _, n := range t.Attempts {
		examined += n
	}
	return t.Ready+t.Scheduled <= examined
}

// Dead returns n, which is the number of dead letters of the queue or of a task.
func Dead(s *rebase.Stats, n int) Count {
	switch {
	case !s.DeadLettersEstimated:
		return Count{n, exact}
	case s.DeadLetters <= rebase.StatsCap, n < fewToEstimate: // the estimate has failed, or its sample had too few of them
		return Count{n, minimum}
	}
	return Count{n, estimated}
}

// Plus returns the sum of two counts.
func (c Count) Plus(other Count) Count {
	return Count{c.N + other.N, max(c.precision, other.precision)}
}

// String formats a count: "1,250", "1,250+", or an estimate with two significant digits, such as "about 1.2 million".
func (c Count) String() string {
	if c.precision != estimated {
		return AtLeast(c.N, c.precision == minimum)
	}
	unit := 1
	for c.N/unit >= 100 {
		unit *= 10
	}
	n := (c.N + unit/2) / unit * unit
	if n >= 1e6 {
		return "about " + strconv.FormatFloat(float64(n)/1e6, 'f', -1, 64) + " million"
	}
	return "about " + Number(n)
}

// Word formats a count as one word, with its mark after the digits: "1250", "1250+", or "1250~" for an estimate.
func (c Count) Word() string {
	return strconv.Itoa(c.N) + [...]string{estimated: "~", minimum: "+"}[c.precision]
}

// Trend returns a sentence that says whether the backlog of a task shrinks, or "" if that is unknown.
func Trend(t *rebase.TaskStats) string {
	switch {
	case t.Growing:
		return "The backlog does not shrink."
	case t.Drain == 0:
		return ""
	case Pending(t, t.Ready).precision == minimum:
		return "The backlog shrinks."
	}
	return "The backlog shrinks, and needs about " + roughly(t.Drain) + " at the present rate."
}

// roughly is Age, but rounds to the nearest hour or day. Age would turn 2 h 59 min into 2 h.
func roughly(d time.Duration) string {
	const day = 24 * time.Hour
	switch {
	case d >= 2*day:
		d = d.Round(day)
	case d >= 2*time.Hour:
		d = d.Round(time.Hour)
	}
	return Age(d)
}
