package claimer

import (
	"time"

	"github.com/rebasejobs/rebase/internal/worker/claimer/planner"
)

// Next returns the next step, and does not carry it out. A poll before a claim finds nothing.
func (k *Claimer) Next() planner.Step {
	step := k.next(time.Now())
	if poll, ok := step.(*planner.Poll); ok && poll.Early {
		k.planner.Polled(poll, time.Now())
		return k.next(time.Now())
	}
	return step
}

// Lock waits for the locks of a sleeping worker.
func (k *Claimer) Lock() { k.lock(planner.Lock{}) }
