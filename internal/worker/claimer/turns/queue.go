package turns

import "slices"

// A laneQueue contains the lanes of a tier that may have due jobs, in the order of their turns. Claims name the lanes
// at its front, so they read no idle lane. Polls and skims add lanes. A lane leaves when a claim gets less than its
// share.
//
// The queue is only a hint. A lane without jobs costs one probe of an index, and the next poll adds a lane that is
// missing.
type laneQueue struct {
	waiting []string
	served  []string // by the last claim; lanes that are found before the next claim go first
	member  map[string]bool
	guessed bool // the lane "" is waiting although no job was seen in it
}

// add puts a lane that is not in the queue at its end.
func (q *laneQueue) add(name string) {
	if q.join(name) {
		q.waiting = append(q.waiting, name)
	}
}

// addServed is add for a lane that has just had its turn.
func (q *laneQueue) addServed(name string) {
	if q.join(name) {
		q.served = append(q.served, name)
	}
}

func (q *laneQueue) clear() {
	q.waiting = q.waiting[:0]
	q.served = q.served[:0]
	q.guessed = false
	clear(q.member)
}

// len returns the number of lanes in which jobs were seen.
func (q *laneQueue) len() int {
	if q.guessed {
		return len(q.member) - 1
	}
	return len(q.member)
}

// join makes the lane a member, and reports whether it is a new one.
func (q *laneQueue) join(name string) bool {
	if name == "" {
		q.guessed = false
	}
	if q.member[name] {
		return false
	}
	if q.member == nil {
		q.member = map[string]bool{}
	}
	q.member[name] = true
	return true
}

// guess adds the lane "" without a poll, so that a plain job needs only one statement.
func (q *laneQueue) guess() {
	if !q.member[""] {
		q.add("")
		q.guessed = true
	}
}

// front returns the first n lanes.
func (q *laneQueue) front(n int) []string {
	q.waiting = append(q.waiting, q.served...)
	q.served = q.served[:0]
	return slices.Clone(q.waiting[:min(n, len(q.waiting))])
}

// visited removes the first n lanes. Those for which again returns true get another turn.
func (q *laneQueue) visited(n int, again func(name string) bool) {
	for _, name := range q.waiting[:n] {
		if name == "" {
			q.guessed = false
		}
		if again(name) {
			q.served = append(q.served, name)
		} else {
			delete(q.member, name)
		}
	}
	q.waiting = q.waiting[n:]
}
