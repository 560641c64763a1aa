package syntax

// The events to which an endpoint subscribes, and their patterns. For each event there is a short list of all patterns
// that match it. So a store compares texts for equality, which an index supports.

import (
	"fmt"
	"strings"
)

// maxEvents is the maximum number of an endpoint's Events.
const maxEvents = 1000

// Matching returns all patterns that match the event: its name, "*" and, for each dot, the text up to the dot with an
// asterisk. It returns an error if the name is invalid, because a database could reject the text and abort the caller's
// transaction.
func Matching(event string) ([]string, error) {
	if reason := BadEvent(event); reason != "" {
		return nil, fmt.Errorf("webhook: endpoints: event %s %s", Quote(event), reason)
	}
	patterns := []string{event, "*"}
	for i, char := range event {
		if char == '.' {
			patterns = append(patterns, event[:i+1]+"*")
		}
	}
	return patterns, nil
}

// BadEvent returns why a text cannot be the name of an event, or "".
func BadEvent(name string) string {
	switch {
	case strings.Contains(name, "*"):
		return "contains an asterisk"
	case name != strings.TrimSpace(name):
		return "begins or ends with white space"
	}
	return BadName(name)
}

// BadPatterns returns the first invalid pattern with the reason, or "". Such a pattern would never match, and the
// endpoint would miss its events.
func BadPatterns(patterns []string) string {
	if len(patterns) > maxEvents {
		return fmt.Sprintf("%d given, but only %d are allowed", len(patterns), maxEvents)
	}
	for _, pattern := range patterns {
		if reason := badPattern(pattern); reason != "" {
			return Quote(pattern) + " " + reason
		}
	}
	return ""
}

// badPattern returns why a text cannot be one of an endpoint's Events, or "".
func badPattern(pattern string) string {
	name := strings.TrimSuffix(pattern, ".*")
	switch {
	case pattern == "*":
		return ""
	case strings.Contains(name, "*"):
		return `has an asterisk in the wrong place: only "*" and ".*" at the end are allowed`
	case pattern != strings.TrimSpace(pattern):
		return "begins or ends with white space"
	}
	return BadName(name)
}
