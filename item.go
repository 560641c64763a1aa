package rebase

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"reflect"

	"github.com/rebasejobs/rebase/internal/payload"
	"github.com/rebasejobs/rebase/internal/store/insert"
)

// The items of a call and all their descendants become one flat list of jobs before any SQL is sent. The limits apply
// to the whole call. Below them, time and memory are linear in the number of jobs.

// An Item is a job for [Queue.EnqueueMany] or [EnqueueOptions].Children. The fields are the arguments of
// [Queue.Enqueue]. [Task.Item] returns an Item whose payload has the right type.
type Item struct {
	Task    string
	Payload any
	Options *EnqueueOptions
}

// The limits for the children of all items of one call.
const (
	maxLevels      = 1000
	maxDescendants = 1_000_000
)

// countDescendants subtracts the item's descendants from left. level is that of its children. If they exceed a limit,
// it returns the reason. Items can share their options, so a small value can describe an enormous family, or an endless
// one.
func countDescendants(item Item, level int, left *int) (reason string) {
	if item.Options == nil || len(item.Options.Children) == 0 {
		return ""
	}
	if level > maxLevels {
		return fmt.Sprintf("there are more than %d levels; a child must not have the options of its ancestor", maxLevels)
	}
	*left -= len(item.Options.Children)
	if *left < 0 {
		return fmt.Sprintf("the call has more than %d descendants up to this item", maxDescendants)
	}
	for _, child := range item.Options.Children {
		if reason := countDescendants(child, level+1, left); reason != "" {
			return reason
		}
	}
	return ""
}

// firstTooLarge subtracts the least sizes of the items and their descendants from room. Items can share a payload, so
// their copies may not fit into memory. It returns the index of the item at which room becomes negative or a payload
// exceeds its own limit, or -1.
func (q *Queue) firstTooLarge(items []Item, room *int) int {
	for i, item := range items {
		s := item.spec()
		size, fits := s.LeastSize(q.maxPayload)
		if !fits {
			return i
		}
		*room -= size
		if *room < 0 {
			return i
		}
		if s.HasChildren && q.firstTooLarge(item.Options.Children, room) >= 0 {
			return i
		}
	}
	return -1
}

// encode checks and encodes the items, followed by their descendants, generation by generation. topic is "" unless
// the item is an event. noKeyOptions is the reason why the items cannot have the options Replace, Debounce and UniqueFor;
// it is "" if they can.
func (q *Queue) encode(ctx context.Context, items []Item, topic, noKeyOptions string) ([]*insert.Job, error) {
	left := maxDescendants
	for i, item := range items {
		if reason := countDescendants(item, 1, &left); reason != "" {
			return nil, refuseItem(items, i, "children", reason)
		}
	}
	total := len(items) + maxDescendants - left
	if total > 1 {
		room := q.maxBatch
		if i := q.firstTooLarge(items, &room); room < 0 {
			return nil, refuseItem(items, i, "payload", insert.OverBatch(q.maxBatch))
		}
	}
	var meta map[string]string
	if q.meta != nil {
		meta = q.meta(ctx)
	}
	jobs := make([]*insert.Job, 0, total)
	size := 0
	for lists := []siblings{{items: items}}; len(lists) > 0; lists = lists[1:] {
		l := lists[0]
		encoded := make([]insert.Job, len(l.items))
		for i, item := range l.items {
			j := &encoded[i]
			s := item.spec()
			s.Meta = merged(meta, s.Meta)
			s.ChildOf = l.parent
			s.NoKeyOptions = noKeyOptions
			field, reason := j.Encode(&s, q.maxPayload)
			size += j.Size()
			if reason == "" && size > q.maxBatch {
				field = "payload"
				reason = insert.OverBatch(q.maxBatch)
			}
			if reason != "" {
				return nil, l.locate(refuseItem(l.items, i, field, reason))
			}
			if topic == "" {
				q.warnIfEmptied(q.log, loss{value: "payload", owner: "task", name: item.Task}, item.Payload)
			} else {
				q.warnIfEmptied(q.log, loss{value: "event", owner: "topic", name: topic}, item.Payload)
			}
			if jobs = append(jobs, j); s.HasChildren {
				lists = append(lists, l.children(i, j))
			}
		}
	}
	return jobs, nil
}

// merged returns the entries of both maps, and changes neither. Those of own take precedence.
func merged(shared, own map[string]string) map[string]string {
	switch {
	case len(shared) == 0:
		return own
	case len(own) == 0:
		return shared
	}
	all := maps.Clone(shared)
	maps.Copy(all, own)
	return all
}

func (item Item) spec() insert.Spec {
	o := item.Options
	if o == nil {
		return insert.Spec{Task: item.Task, Payload: item.Payload}
	}
	return insert.Spec{
		Task: item.Task, Payload: item.Payload, Lane: o.Lane, Meta: o.Meta, MaxAttempts: o.MaxAttempts,
		Delay: max(o.Delay, 0), RunAt: o.RunAt,
		Key: o.IdempotencyKey, Replace: o.Replace, Debounce: o.Debounce, MaxWait: o.MaxWait, UniqueFor: o.UniqueFor,
		Parent: o.Parent, HasChildren: len(o.Children) > 0, Sequence: o.Sequence, After: o.After, AnyOutcome: o.AnyOutcome,
	}
}

func refuseItem(items []Item, i int, field, reason string) error {
	invalid := &PayloadError{Index: i, Task: payload.Storable(items[i].Task, 100), Field: field, Reason: reason}
	if len(items) == 1 {
		invalid.call = "enqueue"
	}
	return invalid
}

// siblings are the items of a call, or the children of one job.
type siblings struct {
	items  []Item
	parent *insert.Job
	level  int // 0 for the items of the call
	root   int // the index of their ancestor among the items of the call
}

// children returns the children of item i, whose job is parent.
func (l siblings) children(i int, parent *insert.Job) siblings {
	if l.level == 0 {
		l.root = i
	}
	return siblings{l.items[i].Options.Children, parent, l.level + 1, l.root}
}

// locate adds the place of the siblings to the error of one of them.
func (l siblings) locate(err error) error {
	if l.level == 0 {
		return err
	}
	return fmt.Errorf("rebase: enqueue: child of item %d, at level %d: %w", l.root, l.level, err)
}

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
