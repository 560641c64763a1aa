package transport

// Retry-After. The header can only make the next attempt later, up to a limit. Invalid values are ignored. A date is
// compared with the Date of the same response: both are by the endpoint's clock, so neither that clock nor this host's
// must be correct.

import (
	"net/http"
	"strconv"
	"strings"
	"time"
)

// RetryAfter returns the requested delay, at most limit. It returns 0 if the header is missing or invalid:
// negative, in the past, or neither a number nor a date.
func RetryAfter(h http.Header, now time.Time, limit time.Duration) time.Duration {
	value := strings.TrimSpace(h.Get("Retry-After"))
	if strings.Trim(value, "0123456789") == "" {
		seconds, _ := strconv.ParseUint(value, 10, 64) // 0 for an empty value, and the maximum for one that is too large
		// The limit comes first, because 9999999999 s overflow a time.Duration.
		return time.Duration(min(seconds, uint64(limit/time.Second))) * time.Second
	}
	at, err := http.ParseTime(value)
	if err != nil {
		return 0
	}
	if sent, err := http.ParseTime(h.Get("Date")); err == nil {
		now = sent
	}
	return min(max(at.Sub(now), 0), limit)
}
