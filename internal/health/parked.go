package health

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/format"
	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/schema"
)

// Parked jobs that wait in vain: behind a dead letter, or because no worker makes them due. Such findings do not expire, because the jobs
// wait until an operator acts.

// blockedSequences returns the sequences that have been blocked longest.
func (st *state) blockedSequences(ctx context.Context) (list []Finding, err error) {
	blocked := slices.SortedStableFunc(slices.Values(st.Blocked), func(x, y rebase.BlockedSequence) int { return x.Since.Compare(y.Since) })
	for _, b := range first(blocked) {
		j, err := st.job(ctx, b.ID)
		if err != nil {
			return list, err
		}
		f := Finding{Kind: KindSequenceBlocked, Level: Act, Short: "a sequence of " + b.Task + " is blocked", Task: b.Task, Job: b.ID, Action: RetryJob,
			Text: "A sequence", Strong: jobsWait(b.Waiting, b.Waiting >= rebase.BlockedCap),
			Rest: fmt.Sprintf(" behind job %d of %s, which failed for good%s.", b.ID, b.Task, with(j.LastError)),
			Next: "Fix the cause, and retry that job. To continue without it, delete it."}
		if name := format.Short(60, j.Sequence); name != "" {
			f.Short = "sequence " + name + " is blocked"
			f.Text = "Sequence “" + name + "”"
		}
		if j.Sequence == b.Sequence {
			f.Sequence = b.Sequence
		}
		f.Text += " has been blocked for " + st.age(b.Since) + ": "
		if len(list) == 0 && len(blocked) > shown {
			f.Rest += " " + format.Capped(len(blocked), rebase.BlockedCap) + " sequences are blocked in all."
		}
		list = append(list, f)
	}
	return list, nil
}

// hasParked reports whether a job may be parked.
func (st *state) hasParked() bool {
	return slices.ContainsFunc(st.Tasks, func(t rebase.TaskStats) bool { return t.Parked > 0 || t.Capped })
}

// An awaited job has failed for good, and jobs with After wait for it.
type awaited struct {
	ID      int64
	Task    string
	Since   time.Time
	Waiting int
}

// awaitedSQL examines the latest 2,000 dead letters by jobs_dead, and at most $1 jobs after each by dependencies_awaited. It reads
// nothing if no job has After.
const awaitedSQL = `
select d.id, d.task, d.finished_at, w.n
from (select p.id, p.task, p.finished_at, p.detailed from rebase.jobs p where p.dead order by p.finished_at desc limit 2000) d
cross join lateral (
  select count(*)::int as n
  from (select e.job from rebase.dependencies e where e.awaited = d.id and e.outcome is null limit $1) e
  where (select x.finished_at is null from rebase.jobs x where x.id = e.job)
) w
where d.detailed and w.n > 0 and (select e.job from rebase.dependencies e order by e.job desc limit 1) is not null
order by d.finished_at
limit $2`

func (st *state) failedDependencies(ctx context.Context) (list []Finding, _ error) {
	if st.DeadLetters == 0 || !st.hasParked() {
		return nil, nil
	}
	if !st.access.Can("select", schema.Dependencies) {
		return nil, nil
	}
	jobs, err := rows[awaited](ctx, st, awaitedSQL, rebase.BlockedCap, shown)
	for _, a := range jobs {
		j, err := st.job(ctx, a.ID)
		if err != nil {
			return list, err
		}
		list = append(list, Finding{Kind: KindDependencyFailed, Level: Act, Short: "jobs wait for a dead letter of " + a.Task, Task: a.Task, Job: a.ID, Action: RetryJob,
			Strong: jobsWait(a.Waiting, a.Waiting >= rebase.BlockedCap),
			Rest:   fmt.Sprintf(" for job %d of %s, which failed for good %s ago%s.", a.ID, a.Task, st.age(a.Since), with(j.LastError)),
			Next:   "Fix the cause, and retry that job. If you delete it, the jobs that wait for it are cancelled."})
	}
	return list, err
}

// nudgeSQL returns the oldest of the first 100 nudges, by the primary key, and the session that holds the lock of passes. A nudge has no
// time, so its age is that of the last change or signal of its job. Unless $1 is true, the job itself must wait.
func nudgeSQL(a schema.Access) string {
	return `
select n.id, n.job, c.at, coalesce((
  select min(l.pid) from pg_locks l
  where l.locktype = 'advisory' and l.granted and l.classid = ` + schema.PassLock + ` and l.objid = 0 and l.objsubid = 2
  and l.database = (select d.oid from pg_database d where d.datname = current_database())), 0)
from (select p.id, p.job from rebase.nudges p order by p.id limit 100) n
cross join lateral (select p.status, p.run_at, p.updated_at from rebase.jobs p where p.id = n.job limit 1) x
cross join lateral (
  select greatest(x.updated_at, (select max(s.at) from ` + a.Rows(schema.Steps) + ` s where s.job = n.job and s.at <= now())) as at
) c
where x.status <> 'running' and ($1::boolean or x.status = 'pending' and x.run_at > now())
order by c.at, n.id
limit 1`
}

// stillNudgedSQL relies on the primary key.
const stillNudgedSQL = `select exists (select from rebase.nudges n where n.id = $1)`

// unreleased reports nudges that no worker reads. A pass also inserts nudges for old jobs, and the next pass deletes them within
// milliseconds. Therefore a nudge counts only if it is still there a moment later.
func (st *state) unreleased(ctx context.Context) ([]Finding, error) {
	if !st.access.Can("select", schema.Nudges) {
		return nil, nil
	}
	var nudge, job int64
	var since time.Time
	var pid int
	err := st.reader.Pool.Read(ctx, pg.Statement{SQL: nudgeSQL(st.access), Args: []any{st.hasParked()}, Rows: pg.Scan(&nudge, &job, &since, &pid)})
	if err != nil || job == 0 || st.At.Sub(since) < behind {
		return nil, err
	}
	select {
	case <-ctx.Done():
	case <-time.After(100 * time.Millisecond):
	}
	var still bool
	if err := st.reader.Pool.Read(ctx, pg.Statement{SQL: stillNudgedSQL, Args: []any{nudge}, Rows: pg.Scan(&still)}); !still {
		return nil, err
	}
	f := Finding{Kind: KindNotReleased, Level: Act, Short: "no worker makes parked jobs due", Job: job,
		Text: "No worker makes parked jobs due: ", Strong: "a change has waited for " + st.age(since), Rest: fmt.Sprintf(", that of job %d.", job),
		Next: "Start a worker of the current release, for any task. If one is running, search its log for the error."}
	if pid != 0 {
		f.Rest += fmt.Sprintf(" PostgreSQL process %d holds the lock that workers need for this.", pid)
		f.Next = "If the same process still holds the lock when you check again, end it."
		f.Command = terminate(pid)
	}
	return []Finding{f}, nil
}
