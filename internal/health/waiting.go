package health

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/format"
	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/schema"
)

// Jobs that have been due for a long time although their task has workers. A job counts only if no pause, hold or rate keeps it waiting,
// so a lane that waits on purpose hides no problem of the other lanes.

// eachLaneSQL finds at most $3 lanes of the task $1 by a loose scan of jobs_unfinished. Its last row can be null.
const eachLaneSQL = `
with recursive lanes (lane, n) as (
  select (
    select p.lane from rebase.jobs p
    where p.finished_at is null and p.crashes = 0 and p.task = $1
    order by p.lane limit 1), 1
  union all
  select (
    select p.lane from rebase.jobs p
    where p.finished_at is null and p.crashes = 0 and p.task = $1 and p.lane > l.lane
    order by p.lane limit 1), l.n + 1
  from lanes l
  where l.lane is not null and l.n < $3
)`

// oldestSQL returns the oldest job of the task $1 that nothing keeps waiting. It reads the first due job of each lane by jobs_unfinished,
// and the first jobs of jobs_reaped. A rate is in use if its bucket has not been full for the time $2. For the time $2 after the end
// of a hold, workers still catch up.
func oldestSQL(a schema.Access) string {
	return eachLaneSQL + `
select x.id, x.run_at
from (
  select h.*
  from lanes l
  cross join lateral (
    select p.id, p.lane, p.run_at
    from rebase.jobs p
    where p.finished_at is null and p.crashes = 0 and p.task = $1 and p.lane = l.lane and p.status = 'pending' and p.run_at <= now()
    order by p.run_at, p.id
    limit 1
  ) h
  union all
  select r.id, r.lane, r.run_at
  from (
    select p.id, p.lane, p.run_at, p.status
    from rebase.jobs p
    where p.finished_at is null and p.crashes <> 0 and p.task = $1
    order by p.task, p.lane, p.run_at, p.id
    limit $3
  ) r
  where r.status = 'pending' and r.run_at <= now()
) x
where not exists (select from ` + a.Rows(schema.Buckets) + ` b where b.task = $1 and b.full_at > now() - $2::interval)
and not exists (select from ` + a.Rows(schema.LaneBuckets) + ` b where b.task = $1 and b.lane = x.lane and b.full_at > now() - $2::interval offset 0)
and not exists (
  select from ` + a.Rows(schema.Limits) + ` o
  where o.task = $1 and o.lane in ('', x.lane) and (o.paused or o.held_until > now() - $2::interval) offset 0)
order by x.run_at, x.id
limit 1`
}

const (
	examinedTasks = 10
	examinedLanes = 500 // of each task
)

// backlogs examines the tasks that are most likely to be stalled: those without limits and running jobs come first.
func (st *state) backlogs(ctx context.Context) (list []Finding, _ error) {
	tasks := slices.DeleteFunc(slices.Clone(st.Tasks), func(t rebase.TaskStats) bool {
		return t.OldestReady < behind || t.Workers == 0 || t.Paused || st.explained[t.Task]
	})
	excuses := func(t rebase.TaskStats) int {
		return 2*min(t.Rate.Jobs+t.LaneRate.Jobs+len(t.Limits), 1) + min(t.Running+t.ClaimedAhead, 1)
	}
	slices.SortStableFunc(tasks, func(x, y rebase.TaskStats) int {
		return cmp.Or(cmp.Compare(excuses(x), excuses(y)), cmp.Compare(y.OldestReady, x.OldestReady))
	})
	for _, t := range tasks[:min(len(tasks), examinedTasks)] {
		x, err := st.oldest(ctx, t)
		if err != nil {
			return worst(list), err
		}
		if x != nil && x.Job.Status == rebase.StatusPending && x.Reason != rebase.ReasonRateLimited && x.Reason != rebase.ReasonPaused {
			list = append(list, st.backlog(t, x))
		}
	}
	return worst(list), nil
}

// oldest explains the oldest job of the task that waits without a purpose. It returns nil if no such job has waited for long.
func (st *state) oldest(ctx context.Context, t rebase.TaskStats) (*rebase.Explanation, error) {
	// A bucket is full for moments between two claims. If all slots are busy, a rate that was used recently proves nothing.
	recently := time.Minute
	if t.Running+t.ClaimedAhead >= t.Slots {
		recently = 0
	}
	var id int64
	var due time.Time
	err := st.reader.Pool.Read(ctx, pg.Statement{SQL: oldestSQL(st.access), Args: []any{t.Task, pg.Interval(recently), examinedLanes}, Rows: pg.Scan(&id, &due)})
	if err != nil || id == 0 || st.At.Sub(due) < behind {
		return nil, err
	}
	x, err := st.reader.Queue.Explain(ctx, id)
	if errors.Is(err, rebase.ErrNotFound) {
		return nil, nil
	}
	return x, err
}

// backlog describes a task by the explanation of its oldest job.
func (st *state) backlog(t rebase.TaskStats, x *rebase.Explanation) Finding {
	waits := st.At.Sub(x.Job.RunAt)
	busy := t.Running + t.ClaimedAhead
	f := Finding{
		Kind: KindBehind, Level: Watch, Short: t.Task + " is behind", Task: t.Task, Job: x.Job.ID, Status: rebase.StatusPending, harm: int64(waits),
		Text: t.Task + " is behind: ", Strong: waiting(t), Rest: ", the oldest for " + format.Age(waits) + ". ",
		Next: "Start more workers, or raise their Concurrency.",
	}
	claimable := x.Reason == rebase.ReasonWaiting || x.Reason == rebase.ReasonReaped || x.Reason == rebase.ReasonOutranked
	// A worker that holds no job, although a higher priority has also waited for long, is stalled and not busy with that priority.
	nothingStarts := x.Busy == 0 && st.At.Sub(x.HigherSince) >= stalled
	outranked := claimable && x.HigherTask != "" && !nothingStarts
	switch {
	case x.Reason == rebase.ReasonLocked:
		f.Kind = KindLocked
		f.Level = actIf(waits >= stalled)
		f.Short = "a session has locked a job of " + t.Task
		f.Rest += fmt.Sprintf("PostgreSQL process %d has locked its row.", x.Blockers[0])
		f.Next = "End the transaction of that session."
		f.Command = terminate(x.Blockers[0])
	case outranked:
		f.Short = t.Task + " waits for higher priorities"
		f.Rest += st.higher(x) + " has a higher priority, and its jobs take the slots."
		f.Next = "If these jobs must not wait, start more workers, or limit the jobs that have the higher priority."
	case x.Busy >= x.Slots && x.Slots == 1:
		f.Rest += "Its only slot is busy."
	case x.Busy >= x.Slots && busy < t.Slots:
		f.Rest += fmt.Sprintf("All %d slots are busy, %d of them with its jobs.", x.Slots, busy)
	case x.Busy >= x.Slots:
		f.Rest += fmt.Sprintf("All %d slots are busy.", x.Slots)
	case x.Reason == rebase.ReasonSlotsBusy:
		f.Kind = KindTaskFull
		f.Short = t.Task + " is at its limit"
		f.Rest += fmt.Sprintf("The task is at its limit of %s, which was set at run time.", format.Plural(busy, "job"))
		f.Next = "If the task should be faster, raise or remove its limit."
	case claimable && busy == 0 && waits >= stalled:
		f.Kind = KindStalled
		f.Level = Act
		f.Short = "workers start no jobs of " + t.Task
		f.Text = "Workers start no jobs of " + t.Task + ": "
		f.Rest += "No slot is busy, and no limit applies."
		f.Next = "Read the log of its workers, and check their connections to the database. Restart a worker that starts nothing."
	default:
		f.Rest += fmt.Sprintf("%d of %d slots run its jobs.", busy, t.Slots)
		f.Next = fmt.Sprintf("Examine job %d: its explanation names the reason.", x.Job.ID)
	}
	return f
}

// higher names the task or lane that outranks a job, for the start of a sentence.
func (st *state) higher(x *rebase.Explanation) string {
	switch {
	case x.HigherLane != "":
		return st.lane(x.HigherTask, x.HigherLane).quoted() + " of " + x.HigherTask
	case x.HigherTask == x.Job.Task:
		return "The default lane of " + x.HigherTask
	}
	return "Task " + x.HigherTask
}
