// Package format formats numbers, times, jobs and payloads for the people who read a page or a terminal.
//
// Names, errors and payloads may come from third parties. html/template escapes their markup, and [Visible] then
// escapes the control characters of the whole page, so no template can forget one.
package format

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/rebasejobs/rebase"
)

// Funcs are the functions of templates.
var Funcs = map[string]any{
	"short": Short, "number": Number[int], "plural": Plural, "age": Age, "took": Took, "runTime": RunTime,
	"ago": ago, "at": At, "full": full, "second": second, "stamp": stamp, "next": next, "atLeast": AtLeast, "mark": Mark, "endless": Endless,
}

// Number groups digits by thousands.
func Number[N int | int64](n N) string {
	s := strconv.FormatInt(int64(n), 10)
	for i := len(s) - 3; i > 0 && s[i-1] != '-'; i -= 3 {
		s = s[:i] + "," + s[i:]
	}
	return s
}

// Capped formats a number that was counted up to a limit.
func Capped(n, limit int) string { return AtLeast(min(n, limit), n >= limit) }

// AtLeast formats a count, which is a lower bound if more is true.
func AtLeast(n int, more bool) string {
	if more && n == 0 {
		return Unknown
	}
	if more {
		return Number(n) + "+"
	}
	return Number(n)
}

// Unknown replaces a lower bound of zero.
const Unknown = "unknown"

// Plural formats a number with its noun.
func Plural(n any, what string) string {
	if i, ok := n.(int); ok {
		n = Number(i)
	}
	if n == "1" {
		return "1 " + what
	}
	return fmt.Sprintf("%s %ss", n, what)
}

// Either formats a number with the words that agree with it.
func Either(n int, one, many string) string {
	if n == 1 {
		return "1 " + one
	}
	return Number(n) + " " + many
}

// IDs formats the first ids of a list: "17, 18 and 3 more".
func IDs(ids []int64, most int) string {
	text := strings.ReplaceAll(strings.Trim(fmt.Sprint(ids[:min(len(ids), most)]), "[]"), " ", ", ")
	if len(ids) > most {
		text += " and " + Number(len(ids)-most) + " more"
	}
	return text
}

// Age formats a duration with one unit.
func Age(d time.Duration) string {
	const day = 24 * time.Hour
	switch d = d.Abs(); {
	case d < time.Second:
		return "< 1 s"
	case d < 2*time.Minute:
		return fmt.Sprintf("%d s", d/time.Second)
	case d < 2*time.Hour:
		return fmt.Sprintf("%d min", d/time.Minute)
	case d < 2*day:
		return fmt.Sprintf("%d h", d/time.Hour)
	}
	return fmt.Sprintf("%s days", Number(int(d/day)))
}

// Took formats the duration of an attempt.
func Took(d time.Duration) string {
	if d < 100*time.Millisecond {
		return "< 0.1 s"
	}
	if d < 10*time.Second {
		return strconv.FormatFloat(d.Seconds(), 'f', 1, 64) + " s"
	}
	return Age(d)
}

// A Moment is a time with its text.
type Moment struct{ ISO, Text string }

func momentOf(t time.Time, text string) Moment { return Moment{t.UTC().Format(time.RFC3339), text} }

// next is ago for a time that may be in the future.
func next(now, t time.Time) Moment {
	switch d := t.Sub(now); {
	case d >= 24*time.Hour:
		return At(now, t)
	case d > 0:
		return momentOf(t, "in "+Age(d))
	}
	return ago(now, t)
}

// ago formats a recent time as an age, and any other time as a date. An event can be later than now, which a page reads
// first.
func ago(now, t time.Time) Moment {
	switch d := now.Sub(t); {
	case t.IsZero():
		return Moment{Text: "never"}
	case d.Abs() < time.Hour:
		return momentOf(t, Age(max(d, 0))+" ago")
	}
	return At(now, t)
}

// At formats a time of day, with the date unless it is today.
func At(now, t time.Time) Moment {
	now = now.UTC()
	t = t.UTC()
	switch {
	case t.IsZero():
		return Moment{Text: "never"}
	case t.Format(time.DateOnly) == now.Format(time.DateOnly):
		return momentOf(t, t.Format("15:04"))
	case now.Sub(t).Abs() < 300*24*time.Hour:
		return momentOf(t, t.Format("2 Jan 15:04"))
	}
	return momentOf(t, t.Format("2 Jan 2006"))
}

// full formats a time with its date and its seconds.
func full(t time.Time) Moment { return momentOf(t, t.UTC().Format("2 January 2006 15:04:05 UTC")) }

// second formats a time of day with its seconds.
func second(t time.Time) Moment { return momentOf(t, t.UTC().Format("15:04:05")) }

// stamp is second, with the date unless it is today.
func stamp(now, t time.Time) Moment {
	if now.UTC().Format(time.DateOnly) == t.UTC().Format(time.DateOnly) {
		return second(t)
	}
	return momentOf(t, t.UTC().Format("2 Jan 15:04:05"))
}

// Endless reports whether a job is in a wait without a timeout. Its RunAt is then ten years after the start of the
// wait.
func Endless(now time.Time, j *rebase.Job) bool {
	return j.Status == rebase.StatusPending && j.RunAt.After(now.AddDate(5, 0, 0)) && j.Runs > 0
}

// ExpiresFirst reports whether a pending job expires before its RunAt. It runs only if a signal, a child or an operator
// ends its wait in time.
func ExpiresFirst(j *rebase.Job) bool {
	return j.Status == rebase.StatusPending && j.ExpiresAt != nil && !j.Parked() && !j.RunAt.Before(*j.ExpiresAt)
}

// HasExpired reports whether a pending job only waits for its cancellation.
func HasExpired(now time.Time, j *rebase.Job) bool {
	return j.Status == rebase.StatusPending && j.ExpiresAt != nil && !j.ExpiresAt.After(now)
}

// Mark returns the class of a job's status in the stylesheet.
func Mark(now time.Time, j *rebase.Job) string {
	if j.Status == rebase.StatusPending && j.RunAt.After(now) {
		return "later"
	}
	return string(j.Status)
}
