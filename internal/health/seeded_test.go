package health_test

// The verdict on lives of life_test.go. Several times in each life, the test writes the state of the model into the tables, so Stats and the
// verdict run as in production. It decides from the fates of the jobs alone whether users suffer.

import (
	"cmp"
	"encoding/json"
	"flag"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/health"
	"github.com/rebasejobs/rebase/internal/schema"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

var (
	lives     = flag.Int("lives", 8, "the number of seeds of TestTheVerdictAgreesWithTheFatesOfJobs")
	firstLife = flag.Int("first-life", 1, "its first seed")
)

// suffering returns a complaint of the users, or "".
func (l *life) suffering() string {
	for _, j := range l.open {
		waited := l.now - j.own
		switch {
		case j.status == "running" && l.now-j.last().started > 35*time.Minute:
			return fmt.Sprintf("job %d does not end", j.id)
		case j.status == "running":
		case j.attempts > 0 && l.now-j.runs[0].started > 15*time.Minute && l.retrying(j.task) >= 10:
			return fmt.Sprintf("job %d and many others still fail", j.id)
		case j.due == never && j.task.startWithin == 0 && l.flows(j.sequence):
		case waited > cmp.Or(j.task.startWithin, 10*time.Minute):
			return fmt.Sprintf("job %d has waited for %v", j.id, waited)
		case j.task.startWithin == 0 && waited >= time.Minute && j.due != never && !l.alive():
			return fmt.Sprintf("job %d waits, and the service is down", j.id)
		case j.sequence != "" && l.sequences[j.sequence][0].status == "failed":
			return fmt.Sprintf("job %d will never start", j.id)
		}
	}
	for _, t := range l.tasks {
		// Users notice if nearly all jobs go wrong for a short time, or many of them for a long time.
		for _, patience := range []struct {
			span  time.Duration
			share float64
			final bool // only dead letters count
		}{{10 * time.Minute, 0.85, false}, {30 * time.Minute, 0.5, false}, {time.Hour, 0.08, true}, {3 * time.Hour, 0.5, false}} {
			var wrong, all float64
			for _, j := range l.jobs {
				runs := j.runs
				if j.status == "running" {
					runs = runs[:len(runs)-1]
				}
				if j.task != t || len(runs) == 0 || l.now-runs[len(runs)-1].ended > patience.span {
					continue
				}
				all++
				if outcome := runs[len(runs)-1].outcome; outcome == "failed" && !patience.final || outcome == "dead" {
					wrong++
				}
			}
			if wrong >= 3 && wrong >= patience.share*all {
				return fmt.Sprintf("%v of %v jobs of %s have gone wrong within %v", wrong, all, t.name, patience.span)
			}
		}
	}
	return ""
}

func (l *life) retrying(t *simTask) (n int) {
	for _, j := range l.open {
		if j.task == t && j.status == "pending" && j.attempts > 0 && j.last().outcome == "failed" {
			n++
		}
	}
	return n
}

// flows reports whether a sequence gets few new jobs, and nothing is wrong with its first one.
func (l *life) flows(sequence string) bool {
	line := l.sequences[sequence]
	first := line[0]
	return first.status != "failed" && first.attempts <= 1 && first.task.perMinute < 1
}

type row = map[string]any

// store replaces the contents of the tables with the state of a life. It applies the default retention.
func (s *scene) store(l *life) {
	now := harness.Ask[time.Time](s.Rig, `select now()`)
	at := func(d time.Duration) time.Time {
		if d == never {
			return schema.LastTime
		}
		return now.Add(d - l.now).UTC()
	}
	tables := map[string][]row{}
	add := func(table string, r row) { tables[table] = append(tables[table], r) }
	for _, j := range l.jobs {
		done := j.status == "succeeded" || j.status == "cancelled"
		if done && l.now-j.last().ended > 3*day {
			continue
		}
		r := row{"id": j.id, "task": j.task.name, "lane": j.lane, "status": j.status, "dead": j.status == "failed", "fence": 0, "run_at": at(j.due),
			"created_at": at(j.created), "updated_at": at(j.created), "attempts": j.attempts, "max_attempts": j.task.attempts, "runs": len(j.runs),
			"crashes": 0, "setbacks": 0, "payload": 0, "detailed": j.slept || j.sequence+j.awaits != "" || j.after != 0}
		if j.key != "" {
			r["idempotency_key"], r["key_hash"] = j.key, j.key
		}
		if j.scheduled {
			r["slot"] = at(j.created)
		}
		var history []row
		for i, run := range j.runs {
			r["started_at"], r["updated_at"] = at(run.started), at(max(run.started, run.ended))
			switch {
			case run.ended == 0, done:
			case run.outcome == "snoozed":
				history = append(history, row{"run": i + 1, "outcome": run.outcome, "started_at": at(run.started)})
				r["history"] = history[max(len(history)-20, 0):]
			case run.outcome == "sleeps":
				add("steps", row{"job": j.id, "n": 1, "kind": "wait", "name": cmp.Or(j.awaits, "nap"), "sleeps": j.awaits == "", "at": at(run.ended)})
			default:
				history = append(history, row{"run": i + 1, "outcome": run.outcome, "error": "boom", "started_at": at(run.started), "ended_at": at(run.ended)})
				r["history"], r["last_error"] = history[max(len(history)-20, 0):], "boom"
			}
		}
		switch j.status {
		case "failed", "succeeded", "cancelled":
			r["fence"] = -j.id
			r["finished_at"] = at(j.last().ended)
		case "running":
			r["fence"], r["locked_by"] = j.id, "w"
			add("claims", row{"token": j.id, "ids": []int64{j.id}, "worker": "w", "lease": "5 min", "locked_until": now.Add(5 * time.Minute), "made": "1", "ending": false})
		}
		add("jobs", r)
		if j.awaits != "" {
			add("conditions", row{"id": j.id, "awaits": j.awaits, "due": at(j.due), "parked": false, "failed": false, "any_outcome": false})
		}
		if j.after != 0 {
			add("conditions", row{"id": j.id, "after": []int64{j.after}, "due": at(j.own), "parked": true, "failed": false, "any_outcome": false})
		}
		if j.sequence != "" && !done {
			c := row{"id": j.id, "sequence": j.sequence, "place": -j.id, "parked": false, "failed": j.status == "failed", "any_outcome": false}
			if j.due == never {
				c["place"], c["parked"], c["due"] = j.id, true, at(j.own)
			}
			add("conditions", c)
		}
	}
	limits := row{}
	var names []string
	for _, t := range l.tasks {
		names = append(names, t.name)
		limits[t.name] = row{"slots": l.slots, "priority": t.priority}
		if t.spacing > 0 {
			limits[t.name] = row{"slots": l.slots, "priority": t.priority, "rate": 1 / t.spacing.Seconds(), "burst": 1}
			add("buckets", row{"task": t.name, "full_at": at(t.nextToken)})
		}
	}
	if l.alive() {
		add("workers", row{"id": "w", "host": "h", "tasks": names, "concurrency": l.slots, "lease": "5 min", "started_at": at(0), "seen_at": now, "limits": limits, "counters": row{}})
	}
	tables["activity"] = l.activity(at)

	s.Exec(`truncate rebase.jobs, rebase.claims, rebase.workers, rebase.buckets, rebase.activity`)
	for _, table := range []string{"jobs", "conditions", "steps", "claims", "workers", "buckets", "activity"} {
		if rows := tables[table]; rows != nil {
			raw, err := json.Marshal(rows)
			s.must(err)
			s.Exec(`insert into rebase.`+table+` select * from jsonb_populate_recordset(null::rebase.`+table+`, $1::jsonb)`, string(raw))
		}
	}
	s.Exec(`delete from rebase.nudges`)
}

// activity returns the rows that workers have written by now.
func (l *life) activity(at func(time.Duration) time.Time) (rows []row) {
	sums := map[string]row{}
	period := func(t *simTask, span, start time.Duration, slot int) row {
		key := fmt.Sprint(t.name, span, start)
		if sums[key] == nil {
			sums[key] = row{"span": int(span.Seconds()), "task": t.name, "slot": slot, "start": at(start)}
			for name := range strings.FieldsSeq("runs succeeded retried dead waited ran longest_wait longest_run") {
				sums[key][name] = 0
			}
			rows = append(rows, sums[key])
		}
		return sums[key]
	}
	for _, t := range l.tasks {
		if t.startWithin > 0 {
			period(t, 0, 0, 0)["longest_wait"] = t.startWithin.Seconds()
		}
	}
	for _, run := range l.ended {
		for _, span := range []time.Duration{time.Minute, 30 * time.Minute} {
			overwritten := span == time.Minute && l.now-run.ended.Truncate(span) >= time.Hour
			if overwritten || l.now-run.ended > day || l.now-run.ended < 15*time.Second {
				continue
			}
			sum := period(run.task, span, run.ended.Truncate(span), int(run.ended/span))
			waited, ran := int((run.started - run.due).Seconds()), int((run.ended - run.started).Seconds())
			for name, n := range map[string]int{"runs": 1, "waited": waited, "ran": ran, map[string]string{"failed": "retried"}[run.outcome]: 1, run.outcome: 1} {
				if old, ok := sum[name].(int); ok {
					sum[name] = old + n
				}
			}
			sum["longest_wait"], sum["longest_run"] = max(sum["longest_wait"].(int), waited), max(sum["longest_run"].(int), ran)
		}
	}
	return rows
}

// waiting returns the number of waiting jobs, and the longest wait as a multiple of what users accept.
func (l *life) waiting() (jobs int, longest float64) {
	for _, j := range l.open {
		if waited := l.now - j.own; j.status == "pending" && waited > 0 {
			jobs++
			longest = max(longest, float64(waited)/float64(cmp.Or(j.task.startWithin, 10*time.Minute)))
		}
	}
	return jobs, longest
}

func TestTheVerdictAgreesWithTheFatesOfJobs(t *testing.T) {
	pgtest.InLong(t)
	t.Parallel()
	s := newScene(t)
	seen := map[string]int{}
	for seed := *firstLife; seed < *firstLife+*lives; seed++ {
		l := newLife(uint64(seed))
		before := 0
		for range 8 {
			for until := l.now + 22*time.Minute + time.Duration(l.IntN(24))*tick; l.now < until; {
				l.step()
			}
			s.store(l)
			report, complaint := s.verdict(), l.suffering()
			waiting, patiences := l.waiting()
			state, wrong := "content", health.Act
			if complaint != "" {
				state, wrong = "suffering", health.OK
			}
			if patiences > 3 && waiting > before+before/5+20 {
				state = "worsening"
			}
			before = waiting
			seen[state]++
			seen[state+", "+string(report.Level)]++
			if report.Level == wrong {
				stats, _ := json.Marshal(s.Stats().Tasks)
				t.Errorf("-first-life %d, after %v: %q, but users are %s: %s\n%s\n%s", seed, l.now, report.Heading, state, complaint, strings.Join(l.story, "\n"), stats)
			}
		}
	}
	t.Log(seen)
	if *firstLife == 1 { // A verdict that always says "watch" must fail.
		require.Greater(t, 2*seen["content, ok"], seen["content"])
		require.Greater(t, 4*seen["worsening, act"], 3*seen["worsening"])
	}
}
