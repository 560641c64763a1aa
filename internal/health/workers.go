package health

import (
	"context"
	"fmt"
	"net/url"
	"strings"
	"time"

	"github.com/rebasejobs/rebase/internal/display/format"
	"github.com/rebasejobs/rebase/internal/display/selection"
	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/schema"
)

// The workers and their jobs. A worker that is not alive is listed for as long as it holds jobs.

// A Worker is a worker with the jobs that it holds. One that has left jobs at its shutdown has no host, tasks or slots.
type Worker struct {
	ID, Host string
	Tasks    []string
	Slots    int
	Started  time.Time
	Seen     time.Time // the last heartbeat; after a shutdown, the last renewal
	Alive    bool
	Stopping bool // it is shutting down, and starts no jobs
	Held     int
	Slotless int        // those of the held jobs that have left their slots
	Batched  int        // those that run in batches
	Batches  int        // the slots that these occupy
	IDs      []int64    // the first jobs that it holds, the oldest first
	Since    *time.Time // the start of the first one; nil if it has not started
	Until    *time.Time // the end of the last lease
}

// Busy returns the number of occupied slots. A worker can hold more jobs, because it claims some ahead.
func (w Worker) Busy() int { return min(w.Held-w.Slotless-w.Batched+w.Batches, w.Slots) }

// Jobs returns the address of the jobs that the worker holds.
func (w Worker) Jobs() string {
	return selection.Link("jobs", url.Values{"id": {strings.Trim(fmt.Sprint(w.IDs), "[]")}})
}

// knownSQL returns the rows of rebase.workers, and the workers that only have claims, because a shutdown deletes the
// row. A new worker can claim before its first heartbeat, so such claims count only after a few seconds.
const knownSQL = `(
  select w.id, w.host, w.tasks, w.concurrency, w.started_at, w.seen_at, w.limits, ` + schema.Alive + ` as alive
  from rebase.workers w
  union all
  select c.worker, '', '{}', 0, min(c.locked_until - c.lease), max(c.locked_until - c.lease), null, false
  from rebase.claims c
  where c.worker not in (select p.id from rebase.workers p)
  group by c.worker
  having max(c.locked_until - c.lease) < now() - interval '5 s'
)`

// workersSQL returns the workers w that satisfy a condition. It reads running jobs by the ids in rebase.claims. A
// silent worker also holds the restarted jobs that wait for its leases, because Reclaim also frees them.
func workersSQL(where string) string {
	return `
select w.id, w.host, w.tasks, w.concurrency, w.started_at, w.seen_at, w.alive, ` + schema.Stopping + `, h.n, h.slotless, b.jobs, b.slots, h.ids, h.since, h.until
from ` + knownSQL + ` w
cross join lateral (
  select count(*)::int as n, (count(*) filter (where ` + schema.Slotless + `))::int as slotless,
    coalesce((array_agg(x.id order by x.started_at nulls last, x.id))[1:50], '{}') as ids, min(x.started_at) as since, max(k.locked_until) as until
  from rebase.claims k
  cross join lateral unnest(k.ids) i (id)
  cross join lateral (
    select p.id, p.task, p.started_at from rebase.jobs p
    where p.id = i.id and (p.fence = k.token or not w.alive and ` + schema.AwaitsAttempt("k.token") + `)
    offset 0) x
  where k.worker = w.id
) h
cross join lateral (
  select count(*)::int as jobs, (count(*) filter (where s.leads))::int as slots
  from (select w.id, ` + schema.HasBatches + `) o (id, has_batches)
  cross join lateral ` + schema.HeldInSlots(`o.has_batches and k.worker = o.id`) + ` s
  where s.batched
) b
where ` + where + `
order by w.id
limit ` + fmt.Sprint(MaxWorkers)
}

// MaxWorkers is the maximum length of a list of workers.
const MaxWorkers = 500

// Workers returns at most MaxWorkers workers, in the order of their ids.
func Workers(ctx context.Context, pool pg.Pool) ([]Worker, error) {
	return readWorkers(ctx, pool, `w.alive or h.n > 0`)
}

// FindWorkers returns at most MaxWorkers workers that have one of the ids or hosts, even if they are dead and hold no
// jobs.
func FindWorkers(ctx context.Context, pool pg.Pool, ids, hosts []string) ([]Worker, error) {
	return readWorkers(ctx, pool, `w.id = any($1::text[]) or w.host = any($2::text[])`, ids, hosts)
}

func readWorkers(ctx context.Context, pool pg.Pool, where string, args ...any) ([]Worker, error) {
	st := &state{ctx: ctx, reader: &selection.Reader{Pool: pool}}
	list := rows[Worker](st, workersSQL(where), args...)
	return list, st.err
}

// The database cannot distinguish a dead worker from one that is cut off, so an operator decides. The command line and
// the dashboard show the same facts before that decision, and refuse it if a later heartbeat has disproved it.

// ReclaimEffect is the effect of Queue.Reclaim on the jobs.
const ReclaimEffect = "The jobs run again as after a crash, so a job in its last attempt becomes a dead letter."

// ReclaimCondition is the condition under which Queue.Reclaim is safe. An operator must read it before the call.
const ReclaimCondition = "Reclaim the jobs only if you know that the process has ended. If it is frozen or cut off, they can run twice at the same time."

// LastSign describes the worker for an operator who must decide whether it is dead.
func (w Worker) LastSign(now time.Time) string {
	name := w.ID
	if w.Host != "" {
		name += " on " + w.Host
	}
	text := fmt.Sprintf("Worker %s holds %s. Its last sign of life was %s ago, at %s UTC.",
		name, format.Plural(w.Held, "job"), format.Age(max(now.Sub(w.Seen), time.Second)), w.Seen.UTC().Format(time.DateTime))
	if w.Alive {
		text += " It still counts as alive."
	}
	return text
}

// HeardSince reports whether the worker is alive, and has sent a heartbeat after a time.
func HeardSince(ctx context.Context, pool pg.Pool, worker string, t time.Time) (bool, error) {
	list, err := FindWorkers(ctx, pool, []string{worker}, nil)
	return len(list) > 0 && list[0].Alive && list[0].Seen.After(t), err
}
