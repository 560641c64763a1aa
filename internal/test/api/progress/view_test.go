package progress

// The test reads the tables itself, in one snapshot, so that its verdict does not depend on the code that it judges.

import (
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
)

// A view is the state of the queue at an instant.
type view struct {
	now  time.Time // by the database's clock
	jobs []*job
	runs []run
}

type job struct {
	ID         int64 // 0 for a replacement that is not yet a job
	Task, Lane string
	Status     rebase.Status
	RunAt      time.Time
	Attempts   int
	Fence      int64
	Worker     string
	Key        string
	Parent     int64
	Version    int  // the payload
	Snoozed    bool // by its last run

	started  bool          // its handler waits at the gate
	replaced bool          // a replacement is not yet in the row; the fields above include it
	waits    rebase.Reason // not empty in a Sleep, Await or AwaitChildren that outlasts the story
	left     bool          // a dead letter that has left its sequence
	holds    []rebase.Reason
}

func (j *job) String() string   { return fmt.Sprintf("job %d (%s/%s)", j.ID, j.Task, j.Lane) }
func (j *job) pending() bool    { return j.Status == rebase.StatusPending }
func (j *job) claimed() bool    { return j.Status == rebase.StatusRunning }
func (j *job) unfinished() bool { return j.pending() || j.claimed() }

// parked reports whether the job waits for an event, and not for a time.
func (j *job) parked() bool { return j.pending() && j.RunAt.Year() > 9000 }

const jobsSQL = `
select j.id, j.task, j.lane, j.status::text, j.run_at, j.attempts, j.fence, coalesce(j.locked_by, ''), coalesce(j.idempotency_key, ''),
  coalesce(d.parent, 0), j.payload::int,
  coalesce(jsonb_path_query_array(j.history, '$[*].outcome ? (@ != "edited")') ->> -1 = 'snoozed', false)
from rebase.jobs j
left join rebase.details d on d.id = j.id
order by j.id`

func (w *world) observe() *view {
	v := &view{runs: w.gate.history()}
	var b pgx.Batch
	b.Queue(`begin isolation level repeatable read`)
	b.Queue(`select now()`).QueryRow(func(row pgx.Row) error { return row.Scan(&v.now) })
	collect(&b, jobsSQL, func(rows []*job) { v.jobs = rows })
	for _, f := range w.features {
		if f.observe != nil {
			f.observe(v, &b)
		}
	}
	b.Queue(`commit`)
	require.NoError(w.t, w.owner.SendBatch(w.ctx, &b).Close())
	for _, r := range v.runs {
		if j := v.job(r.ID); !r.left && j.Fence == r.Fence {
			j.started = true
		}
	}
	for _, j := range v.where((*job).pending) {
		for _, f := range w.features {
			if f.holds != nil {
				j.holds = append(j.holds, f.holds(w, v, j)...)
			}
		}
	}
	return v
}

// collect adds a query whose columns are the exported fields of T.
func collect[T any](b *pgx.Batch, sql string, use func([]*T)) {
	b.Queue(sql).Query(func(rows pgx.Rows) error {
		list, err := pgx.CollectRows(rows, pgx.RowToAddrOfStructByPos[T])
		use(list)
		return err
	})
}

func (v *view) where(match func(*job) bool) []*job {
	return slices.DeleteFunc(slices.Clone(v.jobs), func(j *job) bool { return !match(j) })
}

func (v *view) count(match func(*job) bool) int { return len(v.where(match)) }

// job returns a job without a status if the id does not exist.
func (v *view) job(id int64) *job {
	if i := slices.IndexFunc(v.jobs, func(j *job) bool { return j.ID == id }); i >= 0 {
		return v.jobs[i]
	}
	return &job{}
}

// startedSince returns the runs that an earlier view does not contain.
func (v *view) startedSince(before *view) []run { return v.runs[len(before.runs):] }

// soon reports whether a time is in the future, but passes within the step.
func (v *view) soon(t time.Time) bool { return t.After(v.now) && !v.distant(t) }

// distant reports whether a time is after the end of the story.
func (v *view) distant(t time.Time) bool { return t.Sub(v.now) > horizon }
