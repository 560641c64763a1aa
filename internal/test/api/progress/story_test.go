package progress

// The text that a failure prints: the steps, the jobs that started, and the warnings of the workers.

import (
	"fmt"
	"reflect"
	"strings"
	"sync"
	"time"

	"github.com/rebasejobs/rebase"
)

type story struct {
	mu   sync.Mutex
	text strings.Builder
}

func (s *story) Write(p []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.text.Write(p)
}

func (s *story) String() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.text.String()
}

func (s *story) add(format string, args ...any) { fmt.Fprintf(s, format+"\n", args...) }

// describe returns the fields of a struct that are not zero.
func describe(options any) string {
	var parts []string
	for field, value := range reflect.ValueOf(options).Fields() {
		if value.IsZero() || field.Name == "Meta" { // it only repeats other options
			continue
		}
		text := fmt.Sprint(value)
		if items, ok := value.Interface().([]rebase.Item); ok {
			text = describeItems(items)
		}
		parts = append(parts, field.Name+":"+text)
	}
	return "{" + strings.Join(parts, " ") + "}"
}

func describeItems(items []rebase.Item) string {
	var parts []string
	for _, item := range items {
		parts = append(parts, item.Task+describe(*item.Options))
	}
	return fmt.Sprint(parts)
}

// fail ends the story with a broken rule and the unfinished jobs.
func (w *world) fail(v *view, format string, args ...any) {
	w.t.Helper()
	w.story.add("unfinished jobs:")
	for _, j := range v.where((*job).unfinished) {
		if j.pending() {
			w.story.add("  %v is due in %v, held by %v", j, j.RunAt.Sub(v.now).Round(time.Millisecond), j.holds)
		} else {
			w.story.add("  %v is claimed by %s", j, j.Worker)
		}
	}
	w.t.Fatalf("broken rule in step %v: %s", w.at, fmt.Sprintf(format, args...))
}
