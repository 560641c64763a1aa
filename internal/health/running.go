package health

import (
	"context"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/format"
	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/schema"
)

// Jobs that have started and do not end. A running job is quiet if it has neither reported progress nor stored a step for a long time.
// That alone is normal for long jobs. It is a finding if quiet jobs occupy all slots of a worker, a task or a lane.

// activeSQL is the time of the last sign of life of the running job x. It relies on the primary keys. Workers of earlier releases do not
// store the time of a report, so their progress counts as new.
func activeSQL(a schema.Access) string {
	progress := `null`
	if a.Can("select", schema.Details) {
		progress = `(select coalesce((d.progress ->> 'at')::timestamptz, now()) from rebase.details d where d.id = x.id and d.progress is not null)`
	}
	return `greatest(x.started_at, ` + progress + `,
    (select max(s.at) from ` + a.Rows(schema.Steps) + ` s where s.job = x.id and s.at <= now()))`
}

// A quiet describes the quiet jobs of a lane on a live worker.
type quiet struct {
	Worker, Task, Lane string
	N                  int
	Job                int64     // the oldest
	Since              time.Time // the last sign of life of any of them
	Slots              int       // the worker's slots for the task
	LaneLimit          int       // 0 if there is none, or if no job of the lane waits
}

// quietSQL reads running jobs by the ids in rebase.claims, and the details only of those that started before the time $1. It finds a
// waiting job of a lane by jobs_unfinished.
func quietSQL(a schema.Access) string {
	return `
select w.id, q.task, q.lane, q.n, q.job, q.since, ` + schema.Slots("q.task") + `, coalesce(case when q.lane <> '' and (
    select p.run_at from rebase.jobs p
    where p.finished_at is null and p.crashes = 0 and p.task = q.task and p.lane = q.lane and p.status = 'pending' and p.run_at <= now()
    order by p.run_at, p.id limit 1) < now() - $2::interval
  then coalesce(o.slots, ` + schema.LaneSlots("q.task") + `) end, 0)
from (
  select h.worker, h.task, h.lane, count(*)::int as n, (array_agg(h.id order by h.active, h.id))[1] as job, max(h.active) as since
  from (
    select k.worker, x.task, x.lane, x.id, ` + activeSQL(a) + ` as active
    from ` + schema.Held + `
    where x.started_at < now() - $1::interval
    offset 0
  ) h
  where h.active < now() - $1::interval
  group by h.worker, h.task, h.lane
) q
join rebase.workers w on w.id = q.worker and ` + schema.Alive + `
left join ` + a.Rows(schema.Limits) + ` o on o.task = q.task and o.lane = q.lane
order by q.since, q.job`
}

// A jam counts the quiet jobs of each worker, task and lane. An empty part of a key stands for all.
type jam map[[3]string]int

func (j jam) add(q quiet) {
	for _, key := range [][3]string{{q.Worker}, {q.Worker, q.Task}, {"", q.Task}} {
		j[key] += q.N
	}
	if q.Lane != "" {
		j[[3]string{"", q.Task, q.Lane}] += q.N
	}
}

// hung returns one finding for each task whose quiet jobs keep others from starting, or occupy a whole worker.
func (st *state) hung(ctx context.Context) (list []Finding, _ error) {
	all, err := rows[quiet](ctx, st, quietSQL(st.access), pg.Interval(stalled), pg.Interval(patient))
	count := jam{}
	since := map[string]time.Time{}
	for _, q := range all {
		count.add(q)
		since[q.Task] = q.Since
	}
	starved := st.starved(all, count)
	for _, q := range all {
		if slices.ContainsFunc(list, func(f Finding) bool { return f.Task == q.Task }) {
			continue
		}
		n := count[[3]string{"", q.Task}]
		f := Finding{Kind: KindHung, Level: Act, Short: "jobs of " + q.Task + " do not end", Task: q.Task, Job: q.Job, Status: rebase.StatusRunning, Action: RestartJob,
			Text: q.Task + ": ", Strong: isAre(n, "job") + " running without an end or progress for " + st.age(since[q.Task]), harm: int64(n),
			Next: "Find out what the handlers wait for. Then restart the jobs, or their worker. A handler that needs this long should call SetProgress."}
		w := st.worker(q.Worker)
		full := count[[3]string{w.ID}] >= w.Concurrency
		starves := func(t rebase.TaskStats) bool {
			needsWorker := full && slices.Contains(w.Tasks, t.Task)
			return t.Task == q.Task || needsWorker
		}
		switch i := slices.IndexFunc(starved, starves); {
		case i >= 0:
			f.Rest = fmt.Sprintf(". No slot is free for %s, of which %s, the oldest for %s.", starved[i].Task, waiting(starved[i]), format.Age(starved[i].OldestReady))
		case q.LaneLimit > 0 && count[[3]string{"", q.Task, q.Lane}] >= q.LaneLimit:
			lane := st.lane(q.Task, q.Lane)
			f.Lane = lane.whole
			f.Rest = ". " + lane.quoted() + " is at its limit, and its other jobs wait."
			st.explained[q.Task] = true
		case full && w.Concurrency > 1:
			f.Level = Watch
			f.Worker = w.ID
			f.Rest = fmt.Sprintf(". All %d slots of worker %s are occupied by such jobs.", w.Concurrency, w.ID)
		default:
			continue
		}
		list = append(list, f)
	}
	return worst(list), err
}

// starved returns the tasks whose jobs wait while quiet jobs occupy all slots that they can use, and marks them as explained.
func (st *state) starved(all []quiet, count jam) (tasks []rebase.TaskStats) {
	if len(all) == 0 {
		return nil
	}
	full := map[[2]string]bool{} // by worker and task
	for _, q := range all {
		full[[2]string{q.Worker, q.Task}] = count[[3]string{q.Worker, q.Task}] >= q.Slots
	}
	for _, t := range st.Tasks {
		free := slices.ContainsFunc(st.Workers, func(w rebase.WorkerStats) bool {
			return count[[3]string{w.ID}] < w.Concurrency && !full[[2]string{w.ID, t.Task}] && slices.Contains(w.Tasks, t.Task)
		})
		limited := slices.ContainsFunc(t.Limits, func(l rebase.Limits) bool {
			return l.Lane == "" && l.Slots > 0 && count[[3]string{"", t.Task}] >= l.Slots
		})
		waits := t.OldestReady >= patient && t.Workers > 0 && !t.Paused
		lacksSlot := !free || limited
		if waits && lacksSlot {
			tasks = append(tasks, t)
			st.explained[t.Task] = true
		}
	}
	return tasks
}

// worker returns a live worker. If it has appeared after Stats, its slots count as free.
func (st *state) worker(id string) rebase.WorkerStats {
	if i := slices.IndexFunc(st.Workers, func(w rebase.WorkerStats) bool { return w.ID == id }); i >= 0 {
		return st.Workers[i]
	}
	return rebase.WorkerStats{ID: id, Concurrency: math.MaxInt}
}

// A silent worker holds jobs, and sends no heartbeat.
type silent struct {
	ID          string
	Held        int
	Seen, Until time.Time // the worker's last heartbeat, and the end of its last lease
}

// silentSQL reads running jobs by the ids in rebase.claims, but only for workers that are not alive.
const silentSQL = `
select w.id, h.n, w.seen_at, h.until
from rebase.workers w
cross join lateral (select count(*)::int as n, max(k.locked_until) as until from ` + schema.Held + ` where k.worker = w.id) h
where not (` + schema.Alive + `) and h.n > 0
order by h.until, w.id
limit $1`

// silentWorkers returns the workers that have probably died, until their jobs are taken back.
func (st *state) silentWorkers(ctx context.Context) (list []Finding, _ error) {
	if len(st.Workers) == 0 {
		return nil, nil // deserted reports them
	}
	workers, err := rows[silent](ctx, st, silentSQL, shown)
	for _, w := range workers {
		f := Finding{Kind: KindWorkerSilent, Level: Watch, Short: "a worker has gone silent", Worker: w.ID,
			Text: "Worker " + w.ID + " has sent no heartbeat for " + st.age(w.Seen) + ". It holds ", Strong: format.Plural(w.Held, "job"),
			Rest: ", which other workers take back in " + format.Age(max(w.Until.Sub(st.At), time.Second)) + ".",
			Next: "Check whether its process was killed, for example because it used too much memory, or cannot reach the database."}
		if st.At.Sub(w.Until) >= behind {
			f.Level = Act
			f.Rest = ". Its lease ended " + st.age(w.Until) + " ago, but no worker has taken them back."
			f.Next = "Search the log of the workers for “taking back”. A session may have locked the rows, or a trigger rejects the change."
		}
		list = append(list, f)
	}
	return list, err
}

// died reports workers that stopped without giving back their jobs, and handlers that do not stop.
func (st *state) died(context.Context) (list []Finding, _ error) {
	if n := int(st.LeaseExpirations); n > 0 {
		list = append(list, Finding{
			Kind: KindWorkersDied, Level: Watch, Short: "workers have died",
			Text: "Workers stopped renewing their leases. ", Strong: format.Plural(n, "job") + " ran again", Rest: " or will, in this hour and the one before.",
			Next: "Check whether processes were killed, for example because they used too much memory.",
		})
	}
	if n := st.AbandonedHandlers; n > 0 {
		list = append(list, Finding{
			Kind: KindAbandoned, Level: Watch, Short: "handlers do not stop",
			Strong: isAre(n, "handler") + " still running", Rest: " after the end of the attempt.",
			Next: "Such handlers ignore their context, and occupy memory until their process restarts. Restart it, and pass the context to each call that waits.",
		})
	}
	return list, nil
}
