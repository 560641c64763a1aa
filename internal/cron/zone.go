package cron

import (
	"strings"
	"time"
)

// Time zones: periods of constant offset, and the loading of a zone by its name. periodAt finds a period by iterating
// from a few days earlier, and uses only the ends that ZoneBounds returns. The start that ZoneBounds returns can be too
// early directly after the last transition in a zone's file. The ends are correct, with the exception that zoneAt
// handles.

// A period is a range of minutes with a constant offset. periodAt cuts off all but the last days
// before the requested minute.
type period struct {
	from, to int64 // minutes of UTC: from is included, to is not
	off      int64 // wall minute = minute of UTC + off

	// high is the first wall minute that the clock had not shown before the period. If from+off is lower, the clock was
	// set back, and the wall minutes up to high are repeated. If from+off is higher, the clock skipped the wall minutes
	// from high on.
	high int64
}

// madeUp reports whether skipped fixed times fire at the beginning of the period. They do if the clock skipped at most
// three hours. A longer skip means that the zone has moved. For example, Apia skipped a whole day, and the times of
// that day do not fire.
func (p period) madeUp() bool {
	missed := p.from + p.off - p.high
	return 0 < missed && missed <= 3*60
}

// periodAt returns the period that contains minute m. It begins at the latest clock change of the last eight days or,
// if there was none, a week before m. The additional day is for a clock change whose repeated time reaches into that
// week. The longest known repeated time is 23 hours.
func periodAt(loc *time.Location, m int64) period {
	p := period{from: m - week}
	p.off, p.to = zoneAt(loc, m-week-day)
	p.high = p.from + p.off
	for p.to <= m {
		off, to := zoneAt(loc, p.to)
		if off != p.off { // otherwise only the zone's abbreviation or the year has changed
			p.from = p.to
			p.high = p.to + p.off // by the offset that ends here
			p.off = off
		}
		p.to = to
	}
	return p
}

// zoneAt returns the offset at minute m, and the minute from which it may differ. Offsets before 1972 can have seconds.
// They are rounded down, because a clock without seconds shows this time at a whole minute of UTC.
func zoneAt(loc *time.Location, m int64) (off, to int64) {
	t := time.Unix(m*60, 0).In(loc)
	_, seconds := t.Zone()
	off = floorDiv(int64(seconds), 60)
	_, end := t.ZoneBounds()
	if end.IsZero() {
		return off, 2 * maxMinute
	}
	to = floorDiv(end.Unix()+59, 60)
	if to <= m {
		// After the end of a zone's table (from 2040 on, or from 2028 on with a short table), Go assumes 365 days for a
		// leap year, and ends it a day early. The offset is valid until the real end of the year.
		to = (floorDiv(m, day) + 1) * day
	}
	return off, to
}

// ZoneError reports why a time zone was rejected.
type ZoneError struct {
	Name   string
	Reason string
}

func (e *ZoneError) Error() string {
	return "cron: time zone " + quote(e.Name) + ": " + e.Reason
}

// ZoneAdvice follows the error for a zone that this host does not know. The library does not import that package
// itself, because it would add about 450 KB to every program.
const ZoneAdvice = `; if the name is right, add import _ "time/tzdata" to the program`

// LoadZone returns the time zone with an IANA name, such as Europe/Paris. The name "" means UTC. For other names, the
// error is a *ZoneError: names that this host does not know, paths, and names such as Local, because a row must have
// the same meaning on every host. Each call reads a file, so keep the result.
func LoadZone(name string) (*time.Location, error) {
	if name == "" {
		return time.UTC, nil
	}
	if reason := checkZoneName(name); reason != "" {
		return nil, &ZoneError{name, reason}
	}
	loc, err := time.LoadLocation(name)
	if err != nil {
		return nil, &ZoneError{name, err.Error() + ZoneAdvice}
	}
	return loc, nil
}

// checkZoneName returns why a name is not accepted, or "". It must run before time.LoadLocation, which opens any file
// below its directories. These include the host's own zone, and copies that count leap seconds.
func checkZoneName(name string) string {
	const letters = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ"
	if len(name) > 64 || strings.Trim(name, letters+"0123456789+-_/") != "" {
		return "not an IANA name"
	}
	for part := range strings.SplitSeq(name, "/") {
		if part == "" || !strings.Contains(letters, part[:1]) {
			return "not an IANA name"
		}
	}
	switch first, _, _ := strings.Cut(strings.ToLower(name), "/"); first {
	case "local", "localtime":
		return "depends on the host; use an IANA name"
	case "posix", "right", "posixrules", "factory":
		return "not an IANA name"
	}
	return ""
}
