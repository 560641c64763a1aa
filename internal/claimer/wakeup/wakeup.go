// Package wakeup lets one worker of a fleet claim a new job, instead of all of them.
//
// A notification that a job is pending, a wake-up, reaches every worker that sleeps, but one claim is enough. One worker claims
// immediately. The others wait for 10 to 30 ms. After its claim, the first worker polls and sends an ack, which is also a
// notification: "As of this wake-up, no job of the task is due. That worker is the first next time." The workers that receive the
// ack in time send nothing. The first worker may also be frozen, dead, busy or at a limit, or a job may be locked. Then there is
// no ack, and the others claim.
//
// No job is forgotten. All listeners of a database receive the same notifications in the same order, so "the third wake-up after that
// ack" is the same wake-up for all. A worker notes its position before it sends its poll. PostgreSQL delivers a notification only
// when its transaction is visible, so the poll sees the jobs of all wake-ups up to that position, and the ack covers only these. A
// worker that does not know the earlier ack claims for itself. If a client forges acks, the regular polls remain.
//
// The workers take turns: the first is the one that has not sent an ack for the longest time. If the rotation has room, a
// worker that it does not contain polls after the next wake-up and sends an ack, which puts it at the end of the rotation.
package wakeup

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"time"
)

const (
	// Shortest and Longest limit the time for which a worker waits for the ack of another one.
	Shortest = 10 * time.Millisecond
	Longest  = 30 * time.Millisecond

	maxMarks = 16
	maxFirst = 16 // workers that take turns
)

// A Book contains the wake-ups and acks that arrived over one connection. It does no locking.
type Book struct {
	self    string
	random  *rand.Rand
	wakeups int64 // that have arrived, for all tasks
	marks   []mark
	tasks   map[string]*task
}

// A mark is an ack that all listeners have received, and the number of wake-ups before it.
type mark struct {
	token   string
	wakeups int64
}

// A task has the state of its wake-ups. Positions are numbers of wake-ups.
type task struct {
	wakeup   int64    // the last wake-up
	acked    int64    // up to here, the acks of others and of this worker cover the wake-ups
	polled   int64    // up to here, the polls of this worker cover them
	joins    bool     // this worker polls in any case, to enter the rotation
	first    string   // the worker that claims at the next wake-up; "": unknown
	rotation []string // the workers that have sent an ack, the last one at the end
}

// New returns a book for a worker with these tasks. self identifies the worker, and contains no colon.
func New(self string, tasks []string, random *rand.Rand) *Book {
	b := &Book{self: self, random: random, tasks: map[string]*task{}}
	for _, name := range tasks {
		b.tasks[name] = &task{}
	}
	return b
}

// Reset forgets the acks, because the connection is new and may have missed some. The positions remain valid, also that of a
// poll that is under way.
func (b *Book) Reset() {
	b.marks = nil
	for _, t := range b.tasks {
		t.first = ""
		t.rotation = nil
	}
}

// Wakeup records a wake-up, and returns the time for which this worker leaves the job to others. workers is their number, this one
// included. full reports that this worker has no free slot. ok is false if the worker does not serve the task.
func (b *Book) Wakeup(name string, workers int, full bool) (wait time.Duration, ok bool) {
	b.wakeups++
	t := b.tasks[name]
	if t == nil {
		return 0, false
	}
	t.wakeup = b.wakeups
	// The workers outside the rotation enter it by chance, so that no more of them poll than there are free places.
	t.joins = !slices.Contains(t.rotation, b.self) && b.random.IntN(max(workers-len(t.rotation), 1)) < maxFirst-len(t.rotation)
	alone := workers <= 1 && t.first == ""
	switch {
	case full:
	case alone || t.first == b.self:
		return 0, true
	case t.first == "":
		spread := min(time.Duration(workers)*2*time.Millisecond, Longest)
		return time.Duration(b.random.Int64N(int64(spread))), true
	}
	// Long waits are more likely than short ones. In a large fleet, the ack takes longer than the shortest wait, and few workers
	// should claim before it arrives.
	return Shortest + time.Duration(float64(Longest-Shortest)*math.Cbrt(b.random.Float64())), true
}

// Open reports whether this worker must still poll for a wake-up.
func (b *Book) Open() bool {
	for _, t := range b.tasks {
		if t.open() {
			return true
		}
	}
	return false
}

// open reports whether this worker must still poll for the last wake-up.
func (t *task) open() bool { return t.wakeup > t.polled && (t.wakeup > t.acked || t.joins) }

// Position returns the number of wake-ups. Note it before a poll, and pass it to Polled.
func (b *Book) Position() int64 { return b.wakeups }

// Polled records a poll that has found no due job of these tasks. It returns the acks that others need. The next job is due
// after next, if that is positive.
func (b *Book) Polled(position int64, tasks []string, workers int, next time.Duration) (acks []string) {
	for _, name := range tasks {
		t := b.tasks[name]
		othersWait := workers > 1 || len(t.rotation) > 0
		needed := t.open() && t.wakeup <= position && othersWait
		t.polled = position
		if needed {
			mark, after := b.place(position)
			acks = append(acks, fmt.Sprintf("%08x:%s:%d:%s:%s:%d:%s", b.random.Uint32(), mark, after, b.self, b.next(t), (next+time.Microsecond-1).Microseconds(), name))
		}
	}
	return acks
}

// place expresses a position as a number of wake-ups after an ack. If there is no ack yet, the others cannot use the place.
func (b *Book) place(position int64) (token string, after int64) {
	for _, m := range slices.Backward(b.marks) {
		if m.wakeups <= position {
			return m.token, position - m.wakeups
		}
	}
	return "", 0
}

// next returns the worker that is the first at the next wake-up. It is not the one that was the first: this worker has just replaced it.
func (b *Book) next(t *task) string {
	for _, id := range t.rotation {
		if id != b.self && id != t.first {
			return id
		}
	}
	return b.self
}

// Read reads an ack. next is the time until the next job is due, or 0 if there is none. ok is false if the text is not an
// ack, or is for a task that the worker does not serve.
func (b *Book) Read(text string) (next time.Duration, ok bool) {
	f := strings.SplitN(text, ":", 7) // token, mark, wake-ups after it, sender, first, next, task
	if len(f) < 7 {
		return 0, false
	}
	after, err1 := strconv.ParseInt(f[2], 10, 64)
	us, err2 := strconv.ParseInt(f[5], 10, 64)
	if err1 != nil || err2 != nil {
		return 0, false
	}
	i := slices.IndexFunc(b.marks, func(m mark) bool { return m.token == f[1] })
	position := int64(0)
	if i >= 0 {
		position = min(b.marks[i].wakeups+after, b.wakeups)
	}
	if len(b.marks) == maxMarks {
		b.marks = slices.Delete(b.marks, 0, 1)
	}
	b.marks = append(b.marks, mark{f[0], b.wakeups})
	t := b.tasks[f[6]]
	if t == nil {
		return 0, false
	}
	t.hear(f[3], f[4], position)
	return time.Duration(min(max(us, 0), time.Hour.Microseconds())) * time.Microsecond, true
}

// hear records an ack. If it is the first one to a wake-up, the worker that should have sent it loses its place in the rotation.
func (t *task) hear(sender, first string, position int64) {
	late := ""
	if t.wakeup > t.acked && position > t.acked {
		late = t.first
		t.first = first
	}
	t.acked = max(t.acked, position)
	t.rotation = slices.DeleteFunc(t.rotation, func(id string) bool { return id == sender || id == late })
	t.rotation = append(t.rotation, sender)
	if len(t.rotation) > maxFirst {
		t.rotation = slices.Delete(t.rotation, 0, 1)
	}
}
