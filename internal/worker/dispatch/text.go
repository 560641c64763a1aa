package dispatch

import "time"

// A result waits until its run's output is stored, and its slot starts the next job. A backlog of short jobs could so
// fill the memory with text. The worker therefore starts no job while results wait for more than maxText.

// maxText is about as much output as a worker stores in a second.
const maxText = 4 << 20

// TextIsBehindLocked reports whether no job may start, because results wait for too much output.
func (d *Dispatcher) TextIsBehindLocked() bool { return d.outbox.text >= maxText }

// TaskBehindLocked returns the task with the most text for which results wait, or "" if the text is not behind.
func (d *Dispatcher) TaskBehindLocked() (task string) {
	if !d.TextIsBehindLocked() {
		return ""
	}
	bytes := map[string]int{}
	for a := range d.attempts {
		if a.state != settled {
			bytes[a.Task] += a.textBytes
			if bytes[a.Task] > bytes[task] {
				task = a.Task
			}
		}
	}
	return task
}

// OutputStored releases the outcome that the attempt's Output has held.
func (d *Dispatcher) OutputStored(a *Attempt) {
	d.Lock()
	defer d.Unlock()
	d.outbox.text -= a.textBytes
	d.post(a)
	d.startSlots(time.Now())
	d.Alarm.roomFreed()
}

// textTime returns the time for which the attempt's text keeps a slot idle in a backlog. If only the handler's time
// counted, the worker would claim thousands of jobs ahead, and give them back again and again.
func (d *Dispatcher) textTime(a *Attempt) time.Duration {
	if d.outbox.text < maxText/2 {
		return 0
	}
	return time.Duration(a.textBytes) * time.Second / maxText * time.Duration(a.task.Limit)
}
