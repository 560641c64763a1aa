package notation

import (
	"errors"
	"math"
	"regexp"
	"strings"
	"time"
)

// Durations, in Go's notation or as people write them: 90m, 1.5d, 1h 30m, 2 days. Months and years have no fixed
// length, and a comma in a number has two meanings, so they are refused. The exceptions are the forms in which long
// ages are printed: 1y35d and 1,200 days.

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
	case "y":
		return unit{"h", 365 * 24}, true
	}
	return unit{}, false
}

// term matches a number and its unit at the beginning of a duration.
var term = regexp.MustCompile(`^\+?(\d+\.?\d*|\.\d+) ?(\pL+),? ?`)

// manyDays matches a number of days whose digits are grouped.
var manyDays = regexp.MustCompile(`^([1-9]\d{0,2}),(\d{3} days)$`)

var errDuration = errors.New("want a duration such as 90m, 12h, 7d or 2w")

// ParseDuration parses a duration that is not negative.
func ParseDuration(s string) (total time.Duration, err error) {
	rest := manyDays.ReplaceAllString(plainSpaces(s), "$1$2")
	for {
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

// ParsePeriod parses the period of a rate: a duration, or a unit without a number.
func ParsePeriod(s string) (time.Duration, error) {
	if _, ok := unitOf(strings.TrimSpace(s)); ok {
		s = "1" + s
	}
	return ParseDuration(s)
}

// plainSpaces trims a text, and replaces each run of white space with one space.
func plainSpaces(s string) string { return strings.Join(strings.Fields(s), " ") }
