package symptom

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/schema"
)

// Counts the lanes that suffer from any symptom, and those that work. The verdict decides from both whose problem it
// is.

// setLanes needs the harms that all other symptoms have collected.
func (e *examination) setLanes(t *Task) {
	s := e.of(t.Task)
	succeeded := map[string]time.Time{} // the latest success of each lane
	for _, j := range s.ended {
		if !j.cancelled {
			succeeded[j.lane] = j.finished
		}
	}
	troubled := troubledLanes(append(s.harms, s.deadLanes...), succeeded)
	if _, withoutLane := troubled[""]; withoutLane || len(troubled) == 0 {
		return
	}
	t.TroubledLanes = len(troubled)
	onsets := slices.SortedFunc(maps.Values(troubled), time.Time.Compare)
	began := onsets[len(onsets)/2]
	sampled := 0
	for lane, at := range succeeded {
		// Successes from before the trouble prove nothing. But one lane alone is no outage, even if the others have had
		// no jobs since.
		if at.Before(began.Add(-time.Minute)) && len(troubled) > 1 {
			continue
		}
		sampled++
		if _, suffers := troubled[lane]; !suffers {
			t.WorkingLanes++
		}
	}
	// If a task has few jobs, the sample misses most of its working lanes. Their number is then estimated from the
	// task's successes, on the assumption that all lanes are equally busy.
	if sampled <= t.WorkingLanes && sampled <= 4*len(troubled) {
		e.estimateWorking(t, began)
	}
	e.excuseSilent(t, troubled)
}

// estimateWorking raises WorkingLanes by the successes since the trouble began, which the sample lacks.
func (e *examination) estimateWorking(t *Task, began time.Time) {
	s := e.of(t.Task)
	successes := 0
	for _, p := range e.past[t.Task] {
		if p.Start.After(began) {
			successes += p.Succeeded
		}
	}
	if successes > 10*len(s.ended) {
		jobs := max(s.harms.jobs()+len(s.deadLanes), 1)
		t.WorkingLanes = max(t.WorkingLanes, successes*t.TroubledLanes/jobs, 1)
	}
}

// silentSQL returns those of the first 200 endpoints of the task $1 whose requests time out.
var silentSQL = schema.Lanes("$1", "200", false) + `
select $1, l.lane from lanes l where l.lane is not null and ` + schema.TimesOut("l.lane")

func (e *examination) readSilent([]string) pg.Statement {
	return collect(e, func(s *signs) *[]string { return &s.silent }, func(lane *string) []any { return []any{lane} }, silentSQL, schema.DeliveryTask)
}

// excuseSilent counts all endpoints that time out as one, if another endpoint works. Our network then works too, and a
// wrong secret or proxy would cause an answer.
func (e *examination) excuseSilent(t *Task, troubled map[string]time.Time) {
	silent := 0
	for _, lane := range e.of(t.Task).silent {
		if _, suffers := troubled[lane]; suffers {
			silent++
		}
	}
	if t.WorkingLanes > 0 {
		t.TroubledLanes -= max(silent-1, 0)
	}
}

// troubledLanes returns since when each lane suffers. It leaves out the lanes that have recovered from a small part of
// the harm.
func troubledLanes(all harms, succeeded map[string]time.Time) map[string]time.Time {
	byLane := map[string]harms{}
	for _, h := range all {
		byLane[h.lane] = append(byLane[h.lane], h)
	}
	lanes := slices.Sorted(maps.Keys(byLane))
	slices.SortStableFunc(lanes, func(x, y string) int { return cmp.Compare(byLane[x].jobs(), byLane[y].jobs()) })
	troubled := map[string]time.Time{}
	negligible := all.jobs() / 5
	for _, lane := range lanes {
		list := byLane[lane]
		recovered := succeeded[lane].After(slices.MaxFunc(list, bySince).since)
		if recovered && list.jobs() <= negligible {
			negligible -= list.jobs()
			continue
		}
		troubled[lane] = list.began()
	}
	return troubled
}
