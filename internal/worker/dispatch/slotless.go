package dispatch

import "time"

// A handler that waits for another host needs only a socket, so it can leave its slot to other jobs. In all other
// respects its attempt continues: it has a lease and a timeout, counts for the limits of its lane and of an operator, and
// delays the end of the run. Each handler needs a slot to begin, which limits their number.

// maxSlotlessBytes limits the size of the jobs without a slot. Further jobs keep their slots. A delivery of a webhook
// needs about twice its size, and the garbage collector doubles that.
const maxSlotlessBytes = 32 << 20

// LeaveSlot frees the attempt's slot. It has no effect if the handler has returned.
func (a *Attempt) LeaveSlot() {
	d := a.Claim.d
	d.Lock()
	defer d.Unlock()
	hasSlot := a.state == running && !a.abandoned && !a.slotless
	if !hasSlot || d.slotless.bytes+a.Size > maxSlotlessBytes {
		return
	}
	d.end(a)
	a.slotless = true
	a.task.slotless++
	d.slotless.jobs++
	d.slotless.bytes += a.Size
	d.startSlots(time.Now())
}

// LeavesAfterLocked returns the time after which a running job of the task holds no slot, for the worker's row. It
// returns zero while large jobs may have to keep their slots.
func (d *Dispatcher) LeavesAfterLocked(t *Task) time.Duration {
	if float64(d.slotless.bytes)+2*t.Bytes > maxSlotlessBytes {
		return 0
	}
	return t.LeavesAfter
}
