package input

import (
	"errors"
	"math"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/cmd/rebase/internal/terminal"
)

// Durations and rates, in Go's notation or as people write them: 90m, 1.5d, 1h 30m, 2 days, 10/minute. Months and years have no fixed
// length, and a comma in a number has two meanings, so they are refused.

// A unit is a multiple of a unit of time.ParseDuration.
type unit struct {
	base   string
	factor time.Duration
}

func unitOf(name string) (unit, bool) {
	if name == "M" { // it may mean months
		return unit{}, false
	}
	switch name = strings.ToLower(name); name {
	case "ns", "us", "µs", "μs", "ms":
		return unit{name, 1}, true
	case "s", "sec", "secs", "second", "seconds":
		return unit{"s", 1}, true
	case "m", "min", "mins", "minute", "minutes":
		return unit{"m", 1}, true
	case "h", "hr", "hrs", "hour", "hours":
		return unit{"h", 1}, true
	case "d", "day", "days":
		return unit{"h", 24}, true
	case "w", "week", "weeks":
		return unit{"h", 7 * 24}, true
	}
	return unit{}, false
}

// term matches a number and its unit at the beginning of a duration.
var term = regexp.MustCompile(`^\+?(\d+\.?\d*|\.\d+) ?(\pL+),? ?`)

var errDuration = errors.New("want a duration such as 90m, 12h, 7d or 2w")

// parseAge parses a duration that is not negative.
func parseAge(s string) (total time.Duration, err error) {
	for rest := plainSpaces(s); ; {
		text := rest
		u := unit{factor: 1} // only 0 needs no unit
		if m := term.FindStringSubmatch(rest); m == nil {
			rest = ""
		} else if known, ok := unitOf(m[2]); ok {
			text = m[1] + known.base
			u = known
			rest = rest[len(m[0]):]
		} else {
			return 0, errDuration
		}
		d, err := time.ParseDuration(text)
		if err != nil || d < 0 || d > (math.MaxInt64-total)/u.factor {
			return 0, errDuration
		}
		total += d * u.factor
		if rest == "" {
			return total, nil
		}
	}
}

// plainSpaces trims a text, and replaces each run of white space with one space.
func plainSpaces(s string) string { return strings.Join(strings.Fields(s), " ") }

// An Age is the value of a flag: a duration that may have days and weeks.
type Age time.Duration

// Type returns the word for the value in help texts.
func (f *Age) Type() string { return "age" }

// String formats the value as Set parses it.
func (f *Age) String() string {
	if *f == 0 {
		return ""
	}
	return terminal.Age(time.Duration(*f))
}

// Set parses the value.
func (f *Age) Set(s string) error {
	d, err := parseAge(s)
	*f = Age(d)
	return err
}

// A Duration is like an Age, but is printed without rounding, and may be negative.
type Duration time.Duration

// Type returns the word for the value in help texts.
func (f *Duration) Type() string { return "duration" }

// String formats the value as Set parses it.
func (f *Duration) String() string { return time.Duration(*f).String() }

// Set parses the value.
func (f *Duration) Set(s string) error {
	d, err := time.ParseDuration(s)
	if err != nil {
		d, err = parseAge(s)
	}
	*f = Duration(d)
	return err
}

// A Rate is the value of a flag: a number of jobs and a period: 100/min, 5/s, 1/10m.
type Rate rebase.Rate

// Type returns the word for the value in help texts.
func (f *Rate) Type() string { return "rate" }

// String formats the value as Set parses it.
func (f *Rate) String() string {
	if f.Jobs == 0 {
		return ""
	}
	return terminal.FormatRate(rebase.Rate(*f))
}

// Set parses the value.
func (f *Rate) Set(s string) error {
	jobs, period, _ := strings.Cut(strings.Replace(plainSpaces(s), " per ", "/", 1), "/")
	n, err := strconv.ParseInt(strings.TrimSpace(jobs), 10, 32)
	if _, ok := unitOf(strings.TrimSpace(period)); ok {
		period = "1" + period
	}
	per, _ := parseAge(period) // 0 after an error
	if err != nil || n < 1 || per <= 0 {
		return errors.New("want a number of jobs and a period, such as 100/min, 5/s or 1/10m")
	}
	f.Jobs = int(n)
	f.Per = per
	return nil
}
