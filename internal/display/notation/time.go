// Package notation parses the times and durations that operators type. The command line and the dashboard have this one grammar, so
// a value that one of them prints can be pasted into the other.
package notation

import (
	"cmp"
	"regexp"
	"strings"
	"time"
)

// timeParts matches a date, a time of day, and a zone. Go's own format names the zone after its offset.
var timeParts = regexp.MustCompile(`^(\S{10})[T ](\d\d?:\d\d)(:[\d.,]+)? ?(?:Z|UTC|GMT|([+-]\d\d)(?::?(\d\d))?(?: [A-Z]{3,5})?)$`)

// ParseTime parses a time with a zone, or a date in UTC. It reports whether s is valid.
func ParseTime(s string) (time.Time, bool) {
	layout := time.DateOnly
	s = strings.ToUpper(plainSpaces(s))
	if m := timeParts.FindStringSubmatch(s); m != nil {
		layout = time.RFC3339
		s = m[1] + "T" + m[2] + cmp.Or(m[3], ":00") + cmp.Or(m[4], "+00") + ":" + cmp.Or(m[5], "00")
	}
	t, err := time.Parse(layout, s)
	return t, err == nil
}
