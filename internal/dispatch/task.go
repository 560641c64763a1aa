package dispatch

import (
	"context"
	"maps"
	"time"
)

// A Task is a task that the worker serves. The dispatcher's lock guards the fields that change.
type Task struct {
	Name      string
	Limit     int // of the task's jobs that run at the same time
	LaneLimit int // the same for a lane, over all workers; zero: no limit
	Timeout   time.Duration
	// Rate is the number of jobs that may begin in a second, over all workers, and Burst how many of them at the same time. Zero: no limit.
	Rate  float64
	Burst int
	// LaneRate and LaneBurst are the same for each lane.
	LaneRate  float64
	LaneBurst int
	// MaxAttempts is that of jobs that were enqueued without one. Zero means the default, 3.
	MaxAttempts int32
	// Priority is that of the task's jobs: higher goes first. LanePriorities are added to it for the jobs of some lanes.
	Priority       int
	LanePriorities map[string]int

	Mean    time.Duration // smoothed time of a handler; 0 while unknown
	Bytes   float64       // smoothed size of a payload
	Skipped bool          // the last claim left the task out, because all its slots were taken
	Counted bool          // an operator has limited the task, so the end of a job may let another one start

	handlers context.Context // the parent of the handlers' contexts
	timed    context.Context // the same, if they have a time limit

	running  int
	buffered int
	queued   bool        // is in Dispatcher.ready
	ready    fifo[*lane] // lanes with buffered jobs, in turn
	lanes    map[string]*lane
	last     limit // of its latest handlers
	limited
}

// A lane is the queue of the buffered jobs of a task and lane.
type lane struct {
	buffer fifo[*Attempt]
	queued bool // is in Task.ready
}

// RoomLocked returns the number of the task's jobs that can be claimed and start immediately. It is negative if more are buffered.
func (t *Task) RoomLocked() int { return t.Limit - t.running - t.buffered }

// BufferedLocked returns the number of the task's jobs that wait for a slot.
func (t *Task) BufferedLocked() int { return t.buffered }

// maxLanes is the number of lanes above which idle lanes are forgotten, so that a task with ever new lanes does not grow
// indefinitely.
const maxLanes = 1000

func (t *Task) lane(name string) *lane {
	l := t.lanes[name]
	if l == nil {
		if n := len(t.lanes); n >= maxLanes && n&(n-1) == 0 { // at a power of two, because all lanes may be busy
			maps.DeleteFunc(t.lanes, func(_ string, l *lane) bool { return !l.queued && l.buffer.len() == 0 })
		}
		l = &lane{}
		t.lanes[name] = l
	}
	return l
}

// enbuffer puts a claimed job into its lane's buffer.
func (d *Dispatcher) enbuffer(a *Attempt) {
	t := a.task
	l := t.lane(a.Lane)
	l.buffer.push(a)
	t.buffered++
	d.buffered++
	if !l.queued {
		l.queued = true
		t.ready.push(l)
	}
	d.enqueue(t)
}

func (d *Dispatcher) enqueue(t *Task) {
	if !t.queued && t.ready.len() > 0 {
		t.queued = true
		d.ready.push(t)
	}
}

// pick takes the next job that may start: of the task whose turn it is, and of the lane whose turn it is in that task. It also
// takes the slot. It returns nil if there is no job or no slot.
func (d *Dispatcher) pick(now time.Time) *Attempt {
	if d.running >= d.Concurrency {
		return nil
	}
	for range d.ready.len() {
		t := d.ready.pop()
		t.queued = false
		if t.running >= t.Limit {
			continue // it returns when one of its jobs ends
		}
		a := d.take(t)
		d.enqueue(t)
		if a != nil {
			d.begin(a, now)
			return a
		}
	}
	return nil
}

// take removes the next buffered job of the task. It returns nil if all of them were lost.
func (d *Dispatcher) take(t *Task) *Attempt {
	for t.ready.len() > 0 {
		l := t.ready.pop()
		l.queued = false
		var a *Attempt
		for a == nil && l.buffer.len() > 0 {
			a = l.buffer.pop()
			if a.state == buffered {
				d.unbuffer(a)
			} else {
				a = nil // lost or given back while it waited
			}
		}
		if l.buffer.len() > 0 {
			l.queued = true
			t.ready.push(l)
		}
		if a != nil {
			return a
		}
	}
	return nil
}

// unbuffer removes a job from the counts. Its entry in the fifo is skipped later.
func (d *Dispatcher) unbuffer(a *Attempt) {
	a.task.buffered--
	d.buffered--
	d.Alarm.roomFreed()
}

// learn updates the task's mean with the time of a handler.
func (t *Task) learn(took time.Duration) {
	took = max(took, time.Microsecond)
	if t.Mean == 0 {
		t.Mean = took
		return
	}
	t.Mean += (took - t.Mean) / 5
}
