package planner

import "time"

// A skim descends the indexes once for each of its tasks. If there are hundreds, most of them usually have no job. A
// sparse skim therefore first hops through the index to the tasks that have any. It finds the same jobs.
//
// Hops also meet the tasks of other services, and the dead and uncommitted entries of all tasks. If they do not pay,
// the worker rarely tries them.
//
// Hops pay only while at most one task has unfinished jobs for every eight tasks of the worker.

const (
	// manyTasks is the number of tasks from which hops can be cheaper.
	manyTasks = 200
	// hopsRest is the shortest time between hops that do not pay.
	hopsRest = time.Second
)

type hops struct {
	inVain bool      // those of the last sparse skim have not paid
	nextAt time.Time // from when a skim may be sparse again
}

func (h *hops) suit(s *Skim, now time.Time) bool {
	return len(s.Tasks) >= manyTasks && !now.Before(h.nextAt)
}

// skimmed takes the result of a skim, and its time on the server.
func (h *hops) skimmed(s *Skim, took time.Duration, now time.Time) {
	if !s.Sparse {
		return
	}
	stillInVain := h.inVain && len(s.Seen) == 0 // only the row of a job reports on the hops
	inVain := s.HopsInVain || stillInVain || took > Beat/2
	if inVain && h.inVain { // a single skim may have met a busy machine
		h.nextAt = now.Add(max(hopsRest, 100*took))
	}
	h.inVain = inVain
}
