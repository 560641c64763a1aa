package health_test

// A script lists every run of every job, also those that are still to come. The scene stores the rows that workers would have written
// by a given time, so one script gives the state at several times. Nothing here knows a rule of the verdict.

import (
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"flag"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/rebasejobs/rebase/internal/schema"
	"github.com/rebasejobs/rebase/internal/test/harness"
)

var everyJob = flag.Bool("every-job", false, "store a row for each job of a script, instead of one for many similar successes")

// tuesday returns a time of a script. The hour can be negative.
func tuesday(hour, minute int) time.Duration {
	return time.Duration(7*24+hour)*time.Hour + time.Duration(minute)*time.Minute
}

func monday(hour, minute int) time.Duration { return tuesday(hour-24, minute) }

type script struct {
	now       time.Duration
	jobs      []*scriptJob
	tasks     []*scriptTask
	workers   []*scriptWorker
	schedules []*scriptSchedule
	paused    map[string]time.Duration
	laneRate  *scriptRate
	weight    int // of the jobs that are added
}

type scriptWorker struct {
	id       string
	slots    int
	from, to time.Duration // if zero, the worker lives from the beginning, or until the end
	killed   bool          // it leaves its row
}

func (w *scriptWorker) livesAt(at time.Duration) bool {
	return w.from <= at && (w.to == 0 || at < w.to)
}

type scriptTask struct {
	*script
	name                 string
	startWithin, timeout time.Duration
	attempts, priority   int
	spacing              time.Duration // between two starts, if the task has a rate that its jobs use up
	perStep              bool
	crew                 []*scriptWorker
	turn                 int
}

type scriptSchedule struct {
	every time.Duration // a day, an hour, or a part of an hour
	last  *scriptJob
}

// A scriptRate lets a lane start one job in each interval.
type scriptRate struct {
	task, lane      string
	since, interval time.Duration
}

type scriptJob struct {
	id             int64
	task           *scriptTask
	weight         int // the number of jobs for which it counts in the workers' figures
	created        time.Duration
	lane, sequence string
	payload        int
	schedule       string
	after          []*scriptJob
	awaited        bool
	runs           []scriptRun
}

// A scriptRun has the outcome succeeded, failed, dead, crashed, snoozed, awaits or sleeps. A run that follows a dead one is a redrive.
type scriptRun struct {
	due, start, end time.Duration
	worker          *scriptWorker
	outcome         string
	text            string        // the error, or the name of the wait
	deadline        time.Duration // of the wait
}

func (r *scriptRun) waits() bool { return r.outcome == "awaits" || r.outcome == "sleeps" }

// end is the time up to which jobs must arrive.
func (c *script) end() time.Duration { return c.now + 3*time.Minute }

// hire adds n workers.
func (c *script) hire(n, slots int) (crew []*scriptWorker) {
	for range n {
		w := &scriptWorker{id: "worker-" + strconv.Itoa(len(c.workers)+1), slots: slots}
		c.workers = append(c.workers, w)
		crew = append(crew, w)
	}
	return crew
}

// replace ends a worker, and returns its successor.
func (c *script) replace(w *scriptWorker, at time.Duration) *scriptWorker {
	next := c.hire(1, w.slots)[0]
	w.to, next.from = at, at
	for _, t := range c.tasks {
		if slices.Contains(t.crew, w) {
			t.crew = append(slices.Clone(t.crew), next)
		}
	}
	return next
}

func (c *script) task(name string, startWithin, timeout time.Duration, crew []*scriptWorker) *scriptTask {
	t := &scriptTask{script: c, name: name, startWithin: startWithin, timeout: timeout, attempts: 3, crew: crew}
	c.tasks = append(c.tasks, t)
	return t
}

func (t *scriptTask) add(created time.Duration) *scriptJob {
	j := &scriptJob{task: t, created: created, weight: max(t.weight, 1), payload: len(t.jobs)}
	t.jobs = append(t.jobs, j)
	return j
}

// flow adds jobs at a steady rate, and calls fate for each of them.
func (t *scriptTask) flow(from, to time.Duration, perMinute float64, fate func(n int, j *scriptJob)) {
	gap := time.Duration(float64(max(t.weight, 1)) * float64(time.Minute) / perMinute)
	for n, at := 0, from+gap/2; at < to; n, at = n+1, at+gap {
		fate(n, t.add(at))
	}
}

// sample is flow for jobs that succeed. To keep the test cheap, it stores one row for a number of jobs. The workers' figures count all.
func (t *scriptTask) sample(weight int, from, to time.Duration, perMinute float64, fate func(n int, j *scriptJob)) {
	if !*everyJob {
		t.weight = weight
	}
	t.flow(from, to, perMinute, fate)
	t.weight = 1
}

// prompt is the wait of a job for which a slot is free.
const prompt = 50 * time.Millisecond

// runAt adds a run. The live workers take turns.
func (j *scriptJob) runAt(due, start, takes time.Duration, outcome, text string) *scriptRun {
	t := j.task
	for range t.crew {
		t.turn++
		if t.crew[t.turn%len(t.crew)].livesAt(start) {
			break
		}
	}
	j.runs = append(j.runs, scriptRun{due: due, start: start, end: start + takes, worker: t.crew[t.turn%len(t.crew)], outcome: outcome, text: text})
	return &j.runs[len(j.runs)-1]
}

func (j *scriptJob) run(due, takes time.Duration, outcome, text string) *scriptRun {
	return j.runAt(due, due+prompt, takes, outcome, text)
}

func (j *scriptJob) succeeds(due, takes time.Duration) *scriptRun {
	return j.run(due, takes, "succeeded", "")
}

// dies adds a failed run before each backoff, and a last one.
func (j *scriptJob) dies(due, takes time.Duration, text string, backoffs ...time.Duration) {
	for _, backoff := range backoffs {
		due = j.run(due, takes, "failed", text).end + backoff
	}
	j.run(due, takes, "dead", text)
}

// wait adds a run that completes a step and begins to wait.
func (j *scriptJob) wait(due time.Duration, outcome, name string, timeout time.Duration) *scriptRun {
	r := j.run(due, 200*time.Millisecond, outcome, name)
	r.deadline = r.end + timeout
	return r
}

// A slotPool contains the time from which each slot is free. Jobs must take slots in the order in which they are due.
type slotPool []time.Duration

func (p slotPool) serve(j *scriptJob, due, takes time.Duration) *scriptRun {
	i := slices.Index(p, slices.Min(p))
	r := j.runAt(due, max(due+prompt, p[i]), takes, "succeeded", "")
	r.worker = j.task.crew[i%len(j.task.crew)]
	p[i] = r.end
	return r
}

// A snapshot collects the rows of a script at one time.
type snapshot struct {
	*script
	now      time.Duration
	clock    time.Time // the database's time that corresponds to now
	tables   map[string][]row
	periods  map[periodKey]*periodSum
	counters map[*scriptWorker]map[string]int
	crashes  int
}

type periodKey struct {
	task        *scriptTask
	span, start time.Duration
}

type periodSum struct {
	runs, succeeded, retried, dead       int
	waited, ran, longestWait, longestRun float64
}

func (p *snapshot) at(d time.Duration) time.Time { return p.clock.Add(d - p.now).UTC() }

func (p *snapshot) add(table string, r row) { p.tables[table] = append(p.tables[table], r) }

// play replaces the contents of the tables with the state of a script at a time.
func (s *scene) play(c *script, now time.Duration) {
	p := &snapshot{script: c, now: now, clock: harness.Ask[time.Time](s.Rig, `select now()`), tables: map[string][]row{},
		periods: map[periodKey]*periodSum{}, counters: map[*scriptWorker]map[string]int{}}
	for _, w := range c.workers {
		p.counters[w] = map[string]int{}
	}
	slices.SortStableFunc(c.jobs, func(a, b *scriptJob) int { return cmp.Compare(a.created, b.created) })
	var id int64
	for _, j := range c.jobs {
		id += int64(j.weight)
		j.id = id
	}
	for _, j := range c.jobs {
		if j.created <= now {
			p.addJob(j)
		}
	}
	p.addWorkers()
	p.addFigures()
	p.addSettings()

	s.Exec(`truncate rebase.jobs, rebase.claims, rebase.workers, rebase.activity, rebase.counters, rebase.schedules, rebase.paused, rebase.limits, rebase.buckets, rebase.lane_buckets`)
	s.Exec(`alter table rebase.conditions disable trigger user`) // the rows are those after the passes
	for table, rows := range p.tables {
		columns := slices.Collect(maps.Keys(rows[0]))
		values := make([]any, len(columns))
		_, err := s.Pool.CopyFrom(s.ctx, pgx.Identifier{s.Q.Schema(), table}, columns, pgx.CopyFromSlice(len(rows), func(i int) ([]any, error) {
			for k, column := range columns {
				values[k] = rows[i][column]
			}
			return values, nil
		}))
		s.must(err)
	}
	s.Exec(`alter table rebase.conditions enable trigger user`)
}

type historyEntry struct {
	Attempt   int       `json:"attempt"`
	Run       int       `json:"run"`
	StartedAt time.Time `json:"started_at"`
	EndedAt   time.Time `json:"ended_at"`
	Worker    string    `json:"worker"`
	Outcome   string    `json:"outcome"`
	Error     string    `json:"error"`
}

func (p *snapshot) addJob(j *scriptJob) {
	r := row{"id": j.id, "task": j.task.name, "lane": j.lane, "payload": json.RawMessage(strconv.Itoa(j.payload)), "max_attempts": j.task.attempts,
		"status": "pending", "fence": 0, "dead": false, "created_at": p.at(j.created), "detailed": nil, "slot": nil, "slot_zone": nil,
		"started_at": nil, "finished_at": nil, "locked_by": nil, "locked_until": nil, "last_error": nil, "history": nil, "idempotency_key": nil, "key_hash": nil}
	if j.schedule != "" {
		key := j.schedule + "@" + p.at(j.created).Format(time.RFC3339)
		hash := sha256.Sum256([]byte(key))
		r["slot"], r["slot_zone"], r["idempotency_key"], r["key_hash"] = p.at(j.created), "UTC", key, hash[:16]
	}
	begun := 0
	for begun < len(j.runs) && j.runs[begun].start <= p.now {
		begun++
	}
	var history []historyEntry
	var wait *scriptRun
	attempts := 0
	for i := range begun {
		run := &j.runs[i]
		attempts++
		p.counters[run.worker]["claimed"] += j.weight
		if run.end > p.now {
			break
		}
		p.count(j, run)
		entry := historyEntry{attempts, i + 1, p.at(run.start), p.at(run.end), run.worker.id, run.outcome, run.text}
		switch run.outcome {
		case "awaits", "sleeps":
			attempts--
			wait = run
			p.addWait(j, i, i+1 < begun)
			continue
		case "snoozed", "crashed":
			attempts--
		case "dead":
			entry.Outcome = "failed"
			if i+1 < len(j.runs) {
				attempts = 0
			}
		}
		if run.text != "" {
			r["last_error"] = run.text
		}
		if run.outcome != "succeeded" || history != nil {
			history = append(history, entry)
		}
	}
	if history != nil {
		r["history"] = history[max(len(history)-20, 0):]
	}
	r["attempts"], r["runs"] = attempts, begun
	p.setState(j, begun, r)
	p.addConditions(j, wait, r)
	p.add("jobs", r)
}

// setState sets the columns that follow from the latest run and the next one.
func (p *snapshot) setState(j *scriptJob, begun int, r row) {
	if begun == 0 {
		r["run_at"], r["updated_at"] = p.at(j.runs[0].due), p.at(j.created)
		return
	}
	last := &j.runs[begun-1]
	r["run_at"], r["started_at"], r["updated_at"] = p.at(last.due), p.at(last.start), p.at(last.end)
	r["fence"], r["locked_by"] = -j.id, last.worker.id
	switch {
	case last.end > p.now:
		until := p.clock.Add(5 * time.Minute)
		if !last.worker.livesAt(p.now) {
			until = p.at(last.worker.to + 5*time.Minute)
		}
		r["status"], r["fence"], r["updated_at"], r["locked_until"] = "running", j.id, p.at(last.start), p.at(last.start+5*time.Minute)
		p.add("claims", row{"token": j.id, "ids": []int64{j.id}, "worker": last.worker.id, "lease": 5 * time.Minute, "locked_until": until, "tasks": []string{j.task.name}})
	case begun == len(j.runs) && last.outcome == "dead":
		r["status"], r["dead"], r["finished_at"] = "failed", true, p.at(last.end)
	case begun == len(j.runs):
		r["status"], r["finished_at"] = "succeeded", p.at(last.end)
	case last.waits():
		r["run_at"], r["started_at"] = p.at(last.deadline), nil
		if due := j.runs[begun].due; due <= p.now {
			r["run_at"] = p.at(due)
		}
	case last.outcome == "dead":
		due := p.at(j.runs[begun].due)
		r["run_at"], r["updated_at"], r["started_at"], r["fence"] = due, due, nil, 0
	default:
		r["run_at"] = p.at(j.runs[begun].due)
	}
}

// addWait adds the step and the wait of the run i.
func (p *snapshot) addWait(j *scriptJob, i int, ended bool) {
	run := &j.runs[i]
	var value any
	if ended {
		value = json.RawMessage(`[]`)
		if j.runs[i+1].due < run.deadline {
			value = json.RawMessage(`[1]`)
		}
	}
	p.add("steps", row{"job": j.id, "kind": "step", "name": "before " + run.text, "at": p.at(run.end), "deadline": nil, "sleeps": false, "value": json.RawMessage(`1`), "size": 1})
	p.add("steps", row{"job": j.id, "kind": "wait", "name": run.text, "at": p.at(run.end), "deadline": p.at(run.deadline), "sleeps": run.outcome == "sleeps", "value": value})
}

// addConditions adds the rows of a job that has a sequence, other jobs in After, or a wait. It parks the job until its first run is due.
func (p *snapshot) addConditions(j *scriptJob, wait *scriptRun, r row) {
	if j.awaited {
		r["detailed"] = true
	}
	if wait == nil && j.sequence == "" && j.after == nil {
		return
	}
	r["detailed"] = true
	c := row{"id": j.id, "place": nil, "due": nil, "parked": false, "sequence": nil, "after": nil, "awaits": nil}
	parked := j.runs[0].due > p.now
	if parked {
		r["run_at"] = schema.LastTime
		c["parked"], c["due"] = true, p.at(j.created)
	}
	if wait != nil {
		c["awaits"], c["due"] = wait.text, p.at(wait.deadline)
	}
	if j.sequence != "" {
		c["sequence"] = j.sequence
		if parked {
			c["place"] = j.id
		} else if r["finished_at"] == nil {
			c["place"] = -j.id
		}
	}
	var after []int64
	for i, other := range j.after {
		after = append(after, other.id)
		if parked {
			p.add("dependencies", row{"job": j.id, "n": i + 1, "awaited": other.id})
		}
	}
	c["after"] = after
	p.add("conditions", c)
}

// count adds a run that has ended to the counters of its worker, and to both rings of rebase.activity.
func (p *snapshot) count(j *scriptJob, run *scriptRun) {
	counter := run.outcome
	switch {
	case run.waits():
		counter = "snoozed"
	case run.outcome == "crashed":
		p.counters[run.worker]["reaped"]++
		p.crashes++
		return
	}
	p.counters[run.worker][counter] += j.weight
	if p.now-run.end < 8*time.Second { // workers write their sums every 15 s
		return
	}
	for _, ring := range [][2]time.Duration{{time.Minute, time.Hour}, {30 * time.Minute, 24 * time.Hour}} {
		key := periodKey{j.task, ring[0], run.end.Truncate(ring[0])}
		if p.now-key.start > ring[1] {
			continue
		}
		if p.periods[key] == nil {
			p.periods[key] = &periodSum{}
		}
		p.periods[key].add(run, j.weight)
	}
}

func (sum *periodSum) add(run *scriptRun, weight int) {
	switch run.outcome {
	case "succeeded":
		sum.succeeded += weight
	case "failed":
		sum.retried += weight
	case "dead":
		sum.dead += weight
	}
	waited, ran := (run.start - run.due).Seconds(), (run.end - run.start).Seconds()
	sum.runs += weight
	sum.waited += waited * float64(weight)
	sum.ran += ran * float64(weight)
	sum.longestWait = max(sum.longestWait, waited)
	sum.longestRun = max(sum.longestRun, ran)
}

func (p *snapshot) addFigures() {
	for _, t := range p.tasks {
		p.periods[periodKey{task: t}] = &periodSum{longestWait: t.startWithin.Seconds()}
	}
	for key, sum := range p.periods {
		span, start := int64(key.span.Seconds()), p.at(key.start)
		var slot int64
		if span > 0 {
			slot = start.Unix() / span % map[int64]int64{60: 60, 1800: 48}[span]
		}
		p.add("activity", row{"span": span, "task": key.task.name, "slot": slot, "start": start, "runs": sum.runs, "succeeded": sum.succeeded,
			"retried": sum.retried, "dead": sum.dead, "waited": sum.waited, "ran": sum.ran, "longest_wait": sum.longestWait, "longest_run": sum.longestRun})
	}
	if p.crashes > 0 {
		p.add("counters", row{"hour": p.clock.Truncate(time.Hour), "name": "lease_expired", "value": p.crashes})
	}
}

func (p *snapshot) addWorkers() {
	for _, w := range p.workers {
		seen := p.now
		if w.killed {
			seen = min(seen, w.to)
		}
		if w.from > p.now || !w.killed && !w.livesAt(p.now) {
			continue
		}
		var names []string
		limits := row{}
		for _, t := range p.tasks {
			if slices.Contains(t.crew, w) {
				names = append(names, t.name)
				own := row{"slots": w.slots, "lane": 0, "burst": 1, "timeout": t.timeout.Seconds(), "per_step": t.perStep, "priority": t.priority}
				if t.spacing > 0 {
					own["rate"] = 1 / t.spacing.Seconds()
				}
				limits[t.name] = own
			}
		}
		p.add("workers", row{"id": w.id, "host": w.id, "tasks": names, "concurrency": w.slots, "lease": 5 * time.Minute,
			"started_at": p.at(max(w.from, p.jobs[0].created)), "seen_at": p.at(seen), "limits": limits, "counters": p.counters[w],
			"timeout": 15 * time.Minute, "schedules": []string{}})
	}
}

// addSettings adds the schedules, the pauses and the rates.
func (p *snapshot) addSettings() {
	for _, s := range p.schedules {
		last := p.at(s.last.created)
		cron := last.Format("4 15") + " * * *"
		if minutes := int(s.every.Minutes()); minutes <= 60 {
			cron = fmt.Sprintf("%d-59/%d * * * *", last.Minute()%minutes, minutes)
		}
		p.add("schedules", row{"id": s.last.schedule, "task": s.last.task.name, "cron": cron, "zone": "UTC", "last_slot": last, "last_job": s.last.id,
			"next_slot": last.Add(s.every), "next_run_at": last.Add(s.every), "ahead": s.every, "created_at": p.at(p.jobs[0].created), "updated_at": last})
	}
	for task, since := range p.paused {
		p.add("paused", row{"task": task, "paused_at": p.at(since)})
	}
	for _, t := range p.tasks {
		if t.spacing > 0 {
			p.add("buckets", row{"task": t.name, "full_at": p.at(p.now.Truncate(t.spacing) + t.spacing)})
		}
	}
	if r := p.laneRate; r != nil {
		next := r.since + (p.now - r.since).Truncate(r.interval) + r.interval
		p.add("limits", row{"task": r.task, "lane": r.lane, "jobs": int(time.Hour / r.interval), "per": time.Hour, "burst": 1, "updated_at": p.at(r.since)})
		p.add("lane_buckets", row{"task": r.task, "lane": r.lane, "full_at": p.at(next)})
	}
}
