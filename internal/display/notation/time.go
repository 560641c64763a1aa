// Package notation parses the times and durations that operators type. The command line and the dashboard have this one
// grammar, so a value that one of them prints can be pasted into the other.
package notation

import (
	"cmp"
	"regexp"
	"strings"
	"time"
)

// timeParts matches a date, a time of day, and a zone. Go's own format names the zone after its offset.
var timeParts = regexp.MustCompile(`^(\S{10})[T ](\d\d?:\d\d)(:[\d.,]+)? ?(?:Z|UTC|GMT|([+-]\d\d)(?::?(\d\d))?(?: [A-Z]{3,5})?)$`)

// layouts are the forms of a time in UTC that timeParts does not match.
var layouts = []string{time.DateOnly, "2 Jan 2006", "2 January 2006 15:04:05 UTC"}

// ParseTime parses a time with a zone, or a date in UTC. It reports whether s is valid.
func ParseTime(s string) (time.Time, bool) {
	s = strings.ToUpper(plainSpaces(s))
	if m := timeParts.FindStringSubmatch(s); m != nil {
		t, err := time.Parse(time.RFC3339, m[1]+"T"+m[2]+cmp.Or(m[3], ":00")+cmp.Or(m[4], "+00")+":"+cmp.Or(m[5], "00"))
		return t, err == nil
	}
	for _, layout := range layouts {
		if t, err := time.Parse(layout, s); err == nil {
			return t, true
		}
	}
	return time.Time{}, false
}

// InUTC adds the zone to a time that lacks one, and returns other texts unchanged. It is for pages, which show all
// times in UTC. In a terminal, such a time could also be local.
func InUTC(s string) string {
	if _, ok := ParseTime(s + " UTC"); ok {
		return s + " UTC"
	}
	return s
}

// ParsePast parses a time, or a duration before now: 90m, 90m ago. It reports whether s is valid.
func ParsePast(now time.Time, s string) (time.Time, bool) {
	if d, err := ParseDuration(strings.TrimSuffix(plainSpaces(s), " ago")); err == nil {
		return now.Add(-d), true
	}
	return ParseTime(s)
}

// ParseStart parses a time that is not zero, "now", or a duration after now: 90m, in 90m. It reports whether s is
// valid.
func ParseStart(now time.Time, s string) (time.Time, bool) {
	s = plainSpaces(s)
	if s == "now" {
		return now, true
	}
	if d, err := ParseDuration(strings.TrimPrefix(s, "in ")); err == nil {
		return now.Add(d), true
	}
	t, ok := ParseTime(s)
	return t, ok && !t.IsZero()
}
