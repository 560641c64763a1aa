package format

import (
	"strconv"

	"github.com/rebasejobs/rebase"
)

// The numbers of Stats. Stats reports which numbers are estimates or minimums.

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

// Ready returns the number of a task's ready jobs.
func Ready(t *rebase.TaskStats) Count { return pending(t, t.Ready, t.Counted.Ready) }

// Later returns the number of a task's jobs that wait for a time.
func Later(t *rebase.TaskStats) Count { return pending(t, t.Scheduled-t.Parked, t.Counted.Later) }

// Parked returns the number of a task's jobs that wait for other jobs.
func Parked(t *rebase.TaskStats) Count { return pending(t, t.Parked, t.Counted.Parked) }

// Scheduled returns the sum of Later and Parked.
func Scheduled(t *rebase.TaskStats) Count { return Later(t).Plus(Parked(t)) }

func pending(t *rebase.TaskStats, n int, counted bool) Count {
	switch {
	case !t.Estimated || counted:
		return Count{n, exact}
	case t.Minimum:
		return Count{n, minimum}
	}
	return Count{n, estimated}
}

// Dead returns n, which is the number of dead letters of the queue or of a task.
func Dead(s *rebase.Stats, n int) Count {
	if s.DeadLettersEstimated {
		return Count{n, minimum}
	}
	return Count{n, exact}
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
