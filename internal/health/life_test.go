package health_test

// A model of a service in virtual time. A seed chooses the options of its tasks, their arrivals and the behaviour of their handlers, and
// changes one of these numbers from time to time. Nothing here names a cause of trouble, or a rule of the verdict.

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"
)

const (
	tick  = 5 * time.Second
	never = time.Duration(1 << 60)
)

// A habit is how a task's producers and handlers behave at the moment.
type habit struct {
	perMinute float64
	takes     time.Duration
	// The chances of a run. A poisoned job fails in every run.
	fails, bounces, poisoned, hangs, sleeps float64
}

type simTask struct {
	habit
	name                 string
	lanes, sequences     int
	priority, attempts   int
	spacing, startWithin time.Duration // spacing is the inverse of a rate
	backoff, timeout     time.Duration
	nextToken            time.Duration
}

type simRun struct {
	task                *simTask
	due, started, ended time.Duration
	outcome             string
}

type simJob struct {
	id                int64
	task              *simTask
	key, awaits       string
	after             int64
	scheduled         bool
	lane, sequence    string
	created, own, due time.Duration // own is the end of its own delay, and due is never while it is parked
	poisoned, slept   bool
	attempts          int
	runs              []simRun
	status            string
	ends              time.Duration // of the present run
}

func (j *simJob) last() simRun { return j.runs[len(j.runs)-1] }

type life struct {
	*rand.Rand
	now       time.Duration
	slots     int
	away      [2]time.Duration // the time without a worker
	tasks     []*simTask
	jobs      []*simJob
	open      []*simJob // unfinished
	sequences map[string][]*simJob
	ended     []simRun
	story     []string
	steady    bool // no number changes
}

func pick[T any](l *life, values ...T) T { return values[l.IntN(len(values))] }

func newLife(seed uint64) *life {
	l := &life{Rand: rand.New(rand.NewPCG(seed, 1)), sequences: map[string][]*simJob{}}
	l.slots = pick(l, 3, 5, 10)
	for i := range 1 + l.IntN(3) {
		t := &simTask{name: fmt.Sprint("task", i), lanes: pick(l, 0, 0, 3, 30), sequences: pick(l, 0, 0, 0, 1, 8), priority: pick(l, 0, 0, 1), attempts: pick(l, 3, 12, 25),
			spacing: pick(l, 0, 0, 0, 10*time.Second), startWithin: pick(l, 0, 0, 0, 2*time.Minute, time.Hour),
			backoff: pick(l, 5*time.Second, time.Minute), timeout: pick(l, 15*time.Minute, never)}
		t.habit = l.usual()
		l.tasks = append(l.tasks, t)
		l.story = append(l.story, fmt.Sprintf("%+v", *t))
	}
	return l
}

func (l *life) usual() habit {
	return habit{perMinute: pick(l, 0.2, 1, 4), takes: pick(l, tick, 2*tick), fails: pick(l, 0, 0, 0.02, 0.1), bounces: pick(l, 0, 0, 0, 0.005), sleeps: pick(l, 0, 0, 0, 0.3)}
}

// change changes one number.
func (l *life) change() {
	t := pick(l, l.tasks...)
	pick(l,
		func() { t.habit = l.usual() },
		func() { t.habit = l.usual() },
		func() { t.perMinute = pick(l, 0, 10., 20) },
		func() { t.takes = pick(l, 30*time.Second, 3*time.Minute, 12*time.Minute) },
		func() { t.fails = pick(l, 0.4, 0.97, 1) },
		func() { t.bounces = pick(l, 0.02, 0.4, 1) },
		func() { t.poisoned = pick(l, 0.005, 0.5) },
		func() { t.hangs = pick(l, 0.005, 1) },
		func() { l.slots = pick(l, 1, 20) },
		func() { l.away = [2]time.Duration{l.now, l.now + pick(l, 30*time.Second, 8*time.Minute, time.Hour)} },
		func() {
			for range pick(l, 100, 600) {
				l.enqueue(t)
			}
		},
	)()
	l.story = append(l.story, fmt.Sprintf("%v: %s %+v, %d slots, away %v, %d open", l.now, t.name, t.habit, l.slots, l.away, len(l.open)))
}

func (l *life) alive() bool { return l.now < l.away[0] || l.now >= l.away[1] }

func (l *life) enqueue(t *simTask) {
	j := &simJob{id: int64(len(l.jobs) + 1), task: t, created: l.now, own: l.now, status: "pending", poisoned: l.Float64() < t.poisoned}
	if t.lanes > 0 {
		j.lane = fmt.Sprint("lane", l.IntN(t.lanes))
	}
	if t.sequences == 0 && l.IntN(20) == 0 {
		j.own += pick(l, time.Minute, time.Hour)
	}
	j.due = j.own
	if t.sequences > 0 {
		j.sequence = fmt.Sprint(t.name, "-", min(l.IntN(t.sequences), l.IntN(t.sequences)))
		j.due = never
		l.sequences[j.sequence] = append(l.sequences[j.sequence], j)
	}
	l.jobs = append(l.jobs, j)
	l.open = append(l.open, j)
}

// step lets one tick pass.
func (l *life) step() {
	l.now += tick
	if l.Float64() < float64(tick)/float64(35*time.Minute) && !l.steady {
		l.change()
	}
	for _, t := range l.tasks {
		for n := t.perMinute*tick.Minutes() + l.Float64(); n >= 1; n-- {
			l.enqueue(t)
		}
	}
	busy := 0
	for _, j := range l.open {
		switch {
		case j.status != "running":
		case !l.alive(): // the worker gives the job back
			j.status = "pending"
			j.attempts--
			j.runs = j.runs[:len(j.runs)-1]
		case j.ends <= l.now:
			l.finish(j)
		default:
			busy++
		}
	}
	l.open = slices.DeleteFunc(l.open, func(j *simJob) bool { return j.status == "succeeded" || j.status == "failed" })
	if !l.alive() {
		return
	}
	for name, line := range l.sequences {
		if len(line) > 0 && line[0].status == "succeeded" {
			line = line[1:]
			l.sequences[name] = line
		}
		if len(line) > 0 && line[0].due == never {
			line[0].due = l.now
		}
	}
	for busy < l.slots && l.start() {
		busy++
	}
}

// start starts the oldest due job of the highest priority, and reports whether there was one.
func (l *life) start() bool {
	var next *simJob
	for _, j := range l.open {
		if j.due > l.now || j.status != "pending" || j.task.nextToken > l.now {
			continue
		}
		if next == nil || cmp.Or(cmp.Compare(next.task.priority, j.task.priority), cmp.Compare(j.due, next.due)) < 0 {
			next = j
		}
	}
	if next == nil {
		return false
	}
	t := next.task
	t.nextToken = l.now + t.spacing
	run := simRun{task: t, due: next.due, started: l.now, outcome: "succeeded"}
	next.ends = l.now + t.takes
	switch {
	case l.Float64() < t.hangs:
		run.outcome = "failed"
		next.ends = l.now + t.timeout
	case next.poisoned, l.Float64() < t.fails:
		run.outcome = "failed"
	case l.Float64() < t.bounces:
		run.outcome = "dead"
	case !next.slept && next.sequence == "" && l.Float64() < t.sleeps:
		run.outcome = "sleeps"
	}
	next.status = "running"
	next.attempts++
	next.runs = append(next.runs, run)
	return true
}

func (l *life) finish(j *simJob) {
	run := &j.runs[len(j.runs)-1]
	run.ended = l.now
	if run.outcome == "failed" && j.attempts >= j.task.attempts {
		run.outcome = "dead"
	}
	l.ended = append(l.ended, *run)
	j.status = "pending"
	switch run.outcome {
	case "succeeded":
		j.status = "succeeded"
	case "dead":
		j.status = "failed"
	case "sleeps":
		j.slept = true
		j.attempts--
		j.own = l.now + pick(l, time.Minute, 5*time.Hour)
	default:
		j.own = l.now + min(j.task.backoff<<(j.attempts-1), time.Hour)
	}
	j.due = j.own
}
