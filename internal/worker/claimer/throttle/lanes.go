package throttle

import (
	"maps"
	"slices"
	"time"

	"github.com/rebasejobs/rebase/internal/loop"
)

// A lane is throttled while a job waits for the lane's next token. The claim that has found this reports when the token
// will be there. Until then, the lane stays out of the lane queue whatever polls find, so it costs no claim and causes
// no poll.
//
// Each worker keeps its own times. They can be too early, because another worker has taken the token: then the next
// claim reports a new time. They are too late only if the rate has changed, which resumes all lanes of the task.

// resumeGap is the shortest time between two claims that throttled lanes cause. Lanes of the same claim get their next
// tokens at the same time, so thousands of lanes form a few groups.
const resumeGap = 5 * time.Millisecond

// Lanes are the lanes of a task that wait for tokens, or that rest.
type Lanes struct {
	waits    []laneWait // the earliest first
	names    map[string]bool
	isolated map[string]bool // the lanes in which an isolated job waits
	resumed  time.Time       // when lanes last resumed
	unpolled bool            // lanes have resumed whose jobs the polls have ignored
}

type laneWait struct {
	lane  string
	until time.Time
	rests bool // see Rest
}

// Has reports whether the lane is throttled.
func (l *Lanes) Has(lane string) bool { return l.names[lane] }

// Len returns the number of throttled lanes.
func (l *Lanes) Len() int { return len(l.waits) }

// AllowsIsolated reports whether no isolated job is known to wait for a token of the lane.
func (l *Lanes) AllowsIsolated(lane string) bool { return !l.isolated[lane] }

// Add throttles lanes, each for the time until its next token, but at most for longest. A lane that is already
// throttled keeps its time. isolated reports that the waiting jobs are isolated ones.
func (l *Lanes) Add(waits map[string]time.Duration, isolated bool, longest time.Duration, now time.Time) {
	if l.isolated == nil {
		l.isolated = map[string]bool{}
	}
	for _, lane := range slices.Sorted(maps.Keys(waits)) {
		if isolated {
			l.isolated[lane] = true
		}
		l.add(laneWait{lane: lane, until: now.Add(min(waits[lane], longest))})
	}
}

// Rest throttles a lane in which jobs collect for a batch.
func (l *Lanes) Rest(lane string, until time.Time) {
	l.add(laneWait{lane: lane, until: until, rests: true})
}

// AwaitTokens reports whether a lane is throttled for another reason than Rest.
func (l *Lanes) AwaitTokens() bool {
	return slices.ContainsFunc(l.waits, func(w laneWait) bool { return !w.rests })
}

func (l *Lanes) add(wait laneWait) {
	if l.names[wait.lane] {
		return
	}
	if l.names == nil {
		l.names = map[string]bool{}
	}
	l.names[wait.lane] = true
	i, _ := slices.BinarySearchFunc(l.waits, wait.until, func(w laneWait, t time.Time) int { return w.until.Compare(t) })
	l.waits = slices.Insert(l.waits, i, wait)
}

// Next returns the time at which the next lanes resume, or loop.Never.
func (l *Lanes) Next() time.Time {
	if len(l.waits) == 0 {
		return loop.Never
	}
	return loop.Max(l.waits[0].until, l.resumed.Add(resumeGap))
}

// resume removes and returns the lanes whose time has come, or all lanes. It also reports whether an isolated job waits
// in one.
func (l *Lanes) resume(all bool, now time.Time) (lanes []string, isolated bool) {
	if !all && l.Next().After(now) {
		return nil, false
	}
	for _, w := range l.waits {
		if !all && w.until.After(now) {
			break
		}
		lanes = append(lanes, w.lane)
		isolated = isolated || l.isolated[w.lane]
		delete(l.names, w.lane)
		delete(l.isolated, w.lane)
	}
	if len(lanes) > 0 {
		l.waits = l.waits[len(lanes):]
		l.resumed = now
		l.unpolled = true
	}
	return lanes, isolated
}

// Unpolled reports whether claims may still meet lanes whose jobs the polls have ignored.
func (l *Lanes) Unpolled() bool { return l.unpolled }

// AllTried records that claims have tried all lanes that have resumed.
func (l *Lanes) AllTried() { l.unpolled = false }
