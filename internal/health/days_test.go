package health_test

// Lives that last for days. A seed chooses how jobs wait, how long they usually need, and a fault with its share and its end. There are
// always enough slots, so the fate of each job follows from the time of its enqueue.

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/health"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/webhook"
)

const (
	day   = 24 * time.Hour
	onset = 5 * day // of each fault
)

// A service has one kind of jobs. Its fault affects some of 20 customers.
type service struct {
	kind, fault  string
	usual, every time.Duration
	batch        int
	affected     int
	followed     bool // another job has each unfinished one in After
}

var faults = []service{
	{kind: "signal", fault: "waits"}, {kind: "snooze", fault: "waits"}, {kind: "debounce", fault: "waits"},
	{kind: "plain", fault: "cancelled"}, {kind: "plain", fault: "dead"}, {kind: "plain", fault: "crashed"},
	{kind: "webhook", fault: "failed"}, {kind: "schedule", fault: "failed"}, {kind: "schedule", fault: "waits"},
	{kind: "webhook", fault: "dead"}, {kind: "webhook", fault: "cancelled"}, {kind: "signal", fault: "failed"},
}

func newService(seed int) service {
	l := &life{Rand: rand.New(rand.NewPCG(uint64(seed), 2))}
	v := faults[seed%len(faults)]
	v.usual, v.every, v.batch = time.Minute, pick(l, 10*time.Minute, 14*time.Minute), 1
	v.affected = pick(l, 14, 20)
	switch v.kind {
	case "signal", "snooze":
		v.usual = pick(l, time.Minute, time.Hour, day)
		v.followed = true
	case "schedule":
		v.every, v.batch = day, 100
	}
	return v
}

// at returns the state of the service, whose fault lasts from the onset until a time.
func (v service) at(now, until time.Duration) *life {
	t := &simTask{name: v.kind, attempts: 1000}
	if v.kind == "webhook" {
		t.name = webhook.Task
	}
	follower := &simTask{name: "follower", attempts: 3}
	l := &life{now: now, slots: 10, tasks: []*simTask{t, follower}}
	n := 0
	for created := v.every; created < now-time.Minute; created += v.every {
		for range v.batch {
			n++
			customer := 7 * n % 20
			j := &simJob{id: int64(2 * n), task: t, lane: fmt.Sprint("customer", customer), created: created, due: created, scheduled: v.kind == "schedule"}
			fault := ""
			if created >= onset && created < until && customer < v.affected {
				fault = v.fault
			}
			v.live(l, j, fault)
			l.jobs = append(l.jobs, j)
			if v.followed && j.status == "pending" {
				l.jobs = append(l.jobs, &simJob{id: j.id + 1, task: follower, created: created, own: created, due: never, status: "pending", after: j.id})
			}
		}
	}
	return l
}

// live adds the runs of a job up to the present.
func (v service) live(l *life, j *simJob, fault string) {
	run := func(outcome string) {
		j.runs = append(j.runs, simRun{task: j.task, due: j.due, started: j.due, ended: j.due + time.Second, outcome: outcome})
		if outcome != "crashed" { // a worker that dies writes no figures
			l.ended = append(l.ended, j.last())
		}
	}
	j.status = "pending"
	switch {
	case fault == "dead", fault == "cancelled":
		run(fault)
		j.status = map[string]string{"dead": "failed", "cancelled": "cancelled"}[fault]
	case fault == "failed", fault == "crashed":
		for ; j.due <= l.now; j.due += time.Minute << j.attempts {
			run(fault)
			j.attempts++
		}
	case fault == "" && j.created+v.usual < l.now:
		j.due += v.usual
		run("succeeded")
		j.status = "succeeded"
	case v.kind == "debounce":
		j.key = fmt.Sprint("document", j.id)
		j.due = l.now + v.usual
	case v.kind == "signal":
		run("sleeps")
		j.awaits = "paid"
		j.due += 30 * day
	default:
		for ; j.due <= l.now; j.due += max((l.now-j.created)/22, time.Minute) {
			run("snoozed")
		}
	}
}

func TestTheVerdictFollowsTheOutcomeOverDays(t *testing.T) {
	pgtest.InLong(t)
	t.Parallel()
	for seed := *firstLife; seed < *firstLife+max(*lives, len(faults)); seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			s, v := newScene(t), newService(seed)
			judge := func(l *life, why string, want ...health.Level) {
				t.Helper()
				s.store(l)
				if report := s.verdict(); !slices.Contains(want, report.Level) {
					require.Fail(t, why, "%+v, %v after the onset: %s\n%+v", v, l.now-onset, report.Heading, s.Stats().Tasks)
				}
			}
			healthy := v.at(onset+time.Hour, 0)
			judge(healthy, "a wait for a healthy job is no trouble", health.OK)
			healthy.away = [2]time.Duration{healthy.now - 80*time.Second, never}
			judge(healthy, "a deploy is no alarm", health.OK, health.Watch)

			// Cancellations, signals and debounces never page. Waits are noticed only while retention keeps the jobs that needed less time.
			mild := v.fault == "cancelled" || v.fault == "waits" && (v.kind == "signal" || v.kind == "debounce")
			for _, lasted := range []time.Duration{5 * time.Hour, 30 * time.Hour, 4*day + time.Hour} {
				lasted += 5 * v.usual
				want := []health.Level{health.Act}
				forgotten := v.fault == "waits" && lasted > 3*day
				fewCancelled := v.fault == "cancelled" && v.affected < 20
				switch {
				case fewCancelled, forgotten && mild:
					want = []health.Level{health.OK, health.Watch}
				case forgotten:
					want = []health.Level{health.Watch, health.Act}
				case mild:
					want = []health.Level{health.Watch}
				}
				judge(v.at(onset+lasted, never), "harm that continues keeps its level", want...)
			}
			if !mild {
				ago := map[string]time.Duration{"dead": 9 * day, "failed": 4 * day}[v.fault]
				judge(v.at(onset+3*v.usual+max(ago, 2*day), onset+12*time.Hour), "large harm does not fade", health.Watch, health.Act)
			}

			v.affected, v.followed = 2, false
			judge(v.at(onset+30*time.Hour, never), "a few customers are no alarm", health.OK, health.Watch)
		})
	}
}
