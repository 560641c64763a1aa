package input

import (
	"errors"
	"strconv"
	"strings"
	"time"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/cmd/rebase/internal/terminal"
	"github.com/rebasejobs/rebase/internal/display/notation"
)

// The flags whose values are durations and rates.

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
	d, err := notation.ParseDuration(s)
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
	d, err := time.ParseDuration(trimmed(s))
	if err != nil {
		d, err = notation.ParseDuration(s)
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
	jobs, period, _ := strings.Cut(strings.Replace(strings.Join(strings.Fields(s), " "), " per ", "/", 1), "/")
	n, err := strconv.ParseInt(strings.TrimSpace(jobs), 10, 32)
	per, _ := notation.ParsePeriod(period) // 0 after an error
	if err != nil || n < 1 || per <= 0 {
		return errors.New("want a number of jobs and a period, such as 100/min, 5/s or 1/10m")
	}
	f.Jobs = int(n)
	f.Per = per
	return nil
}
