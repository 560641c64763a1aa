package rebase

import (
	"log/slog"
	"reflect"

	"github.com/rebasejobs/rebase/internal/payload"
)

// JSON drops unexported fields without an error, and the job then succeeds with an empty value. Such calls work, so they
// cause only a warning. steps.go has a stricter check, because a step gets its own value back.

// A loss identifies a warning.
type loss struct {
	value  string // what the value is for, such as "payload"
	owner  string // "task", "topic" or "signal"
	name   string // of the owner
	goType reflect.Type
}

// warnIfEmptied logs once for each loss if JSON stores v, or a struct inside it, as {}.
func (q *Queue) warnIfEmptied(log *slog.Logger, l loss, v any) {
	l.goType = reflect.TypeOf(v)
	reason := payload.Emptied(l.goType)
	if reason == "" {
		return
	}
	if _, warned := q.losses.LoadOrStore(l, true); !warned {
		log.Warn("rebase: JSON does not preserve a value; export the fields that you need",
			"value", l.value, l.owner, l.name, "type", l.goType.String(), "reason", reason)
	}
}
