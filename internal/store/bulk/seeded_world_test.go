package bulk_test

// The jobs of the seeded test of bulk operations. A seed fills a queue with more jobs than a batch. They wait in every way: for a time, a
// retry, a signal, their children, their sequence, other jobs, or an operator. A trigger records each change of a status.

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
)

// A crowdPayload determines what the first run of a job does. Later runs succeed, unless the job is in a wait.
type crowdPayload struct {
	Does       string
	Tag        string
	AnyOutcome bool
}

// A crowd is the queue of one seed.
type crowd struct {
	*harness.Rig
	rand    *rand.Rand
	common  float64 // the probability that a field has the value that filters select
	dying   bool    // most jobs become dead letters
	items   int
	ids     []int64 // of the jobs that are not children
	running int     // jobs whose handlers do not return
	big     int64   // the parent of the large family
}

func (c *crowd) chance(p float64) bool { return c.rand.Float64() < p }

func oneOf[T any](c *crowd, list ...T) T { return list[c.rand.IntN(len(list))] }

func (c *crowd) usually(value string) string {
	if c.chance(c.common) {
		return value
	}
	return "other"
}

// item draws a job. A root is a job for which others wait, so it does not succeed by itself.
func (c *crowd) item(root bool) rebase.Item {
	c.items++
	o := &rebase.EnqueueOptions{Lane: c.usually("x"), Meta: map[string]string{"m": c.usually("x")}}
	o.IdempotencyKey = fmt.Sprintf("%d:%s", c.items, c.usually("x"))
	p := crowdPayload{Tag: c.usually("needle")}
	switch {
	case c.dying && root, c.dying && c.chance(0.9):
		p.Does = "dies"
	case root:
		p.Does = oneOf(c, "", "", "", "dies", "retries", "sleeps", "awaits", "spawns", "runs")
	}
	if p.Does == "runs" {
		if c.running++; c.running > 3 {
			p.Does = ""
		}
	}
	if root && p.Does == "" {
		o.Delay = time.Hour
	}
	return rebase.Item{Task: c.usually("a"), Payload: p, Options: o}
}

// follower draws a job that gets a Sequence or After.
func (c *crowd) follower(anyOutcome bool) rebase.Item {
	item := c.item(false)
	p := item.Payload.(crowdPayload)
	p.AnyOutcome = anyOutcome
	item.Options.AnyOutcome = anyOutcome
	item.Payload = p
	return item
}

func (c *crowd) enqueue(items ...rebase.Item) []int64 {
	done, err := c.Q.EnqueueMany(c.T.Context(), items)
	require.NoError(c.T, err)
	for _, d := range done {
		c.ids = append(c.ids, d.ID)
	}
	return c.ids[len(c.ids)-len(done):]
}

func (c *crowd) sequence(name string, n int) {
	anyOutcome := c.dying || c.chance(0.2)
	items := []rebase.Item{c.item(true)}
	for range n - 1 {
		item := c.follower(anyOutcome)
		if len(c.ids) > 0 && n < 50 && c.chance(0.1) {
			item.Options.After = []int64{oneOf(c, c.ids...)}
		}
		items = append(items, item)
	}
	for _, item := range items {
		item.Options.Sequence = name
	}
	c.enqueue(items...)
}

func (c *crowd) family(children int, deep bool) rebase.Item {
	parent := c.item(false)
	for range children {
		child := c.item(true)
		if deep && c.chance(0.2) {
			child = c.family(1+c.rand.IntN(3), c.chance(0.3))
		}
		parent.Options.Children = append(parent.Options.Children, child)
	}
	return parent
}

func (c *crowd) dependents(n int) {
	awaited := c.enqueue(c.item(true))[0]
	var items []rebase.Item
	for range n {
		item := c.follower(c.dying || c.chance(0.2))
		item.Options.After = []int64{awaited}
		if c.chance(0.3) {
			item.Options.After = append(item.Options.After, oneOf(c, c.ids...))
		}
		items = append(items, item)
	}
	c.enqueue(items...)
}

// fill enqueues at least n jobs. "large" names a group that has more jobs than a batch, or is "".
func (c *crowd) fill(n int, large string) {
	const size = 530
	switch large {
	case "sequence":
		c.sequence("large", size)
	case "family":
		c.big = c.enqueue(c.family(size, true))[0]
	case "after":
		c.dependents(size)
	}
	for c.items < n {
		size := 2 + c.rand.IntN(20)
		switch c.rand.IntN(4) {
		case 0:
			c.sequence(fmt.Sprint("s", c.items), size)
		case 1:
			c.enqueue(c.family(size/2, true))
		case 2:
			c.dependents(size)
		default:
			c.enqueue(c.item(true), c.item(true), c.item(true), c.item(false))
		}
	}
}

func (c *crowd) handle(ctx context.Context, job *rebase.Job) error {
	var p crowdPayload
	if err := json.Unmarshal(job.Payload, &p); err != nil {
		return err
	}
	switch {
	case p.Does == "sleeps":
		return job.Sleep(ctx, "nap", time.Hour)
	case p.Does == "awaits":
		_, _, err := rebase.Signal[int]("go").Await(ctx, job, time.Hour)
		return err
	case job.Runs > 1:
	case p.Does == "dies":
		return rebase.Permanent(harness.ErrBoom)
	case p.Does == "retries":
		return rebase.RetryAfter(time.Hour, harness.ErrBoom)
	case p.Does == "spawns":
		child := &rebase.EnqueueOptions{Parent: job.ID, Lane: job.Lane, Meta: job.Meta, Delay: time.Hour}
		if _, err := c.Q.Enqueue(ctx, job.Task, crowdPayload{Tag: p.Tag}, child); err != nil {
			return err
		}
		return job.AwaitChildren(ctx)
	case p.Does == "runs":
		select {
		case <-ctx.Done():
		case <-c.T.Context().Done():
		}
	}
	return nil
}

func (c *crowd) startWorkers() {
	for range 2 {
		w := c.Worker(&rebase.WorkerOptions{Concurrency: 10})
		w.Register("a", c.handle, nil)
		w.Register("other", c.handle, nil)
		c.Start(w)
	}
}

// pass runs passes until only the nudges of locked jobs are left. Workers are not woken for a nudge that can release no job.
func (c *crowd) pass() {
	c.Until(func() bool {
		return harness.Ask[bool](c.Rig, `select taken >= 0 and taken < 5000 and released = 0 from rebase.pass(5000, '{}', 0, true)`)
	}, "a pass releases no job")
}

const (
	// A job can be released between now() and the snapshot.
	dueJobsSQL = `select from rebase.jobs where finished_at is null and run_at <= clock_timestamp() and not (status = 'running' and runs = 1 and payload ->> 'Does' = 'runs')`
	atRestSQL  = `select not exists (select from rebase.nudges) and not exists (` + dueJobsSQL + `)`
)

// rest waits until no job can start. Its patience begins again whenever a job has run.
func (c *crowd) rest() {
	const runsSQL = `select coalesce(sum(runs), 0)::int from rebase.jobs`
	for atRest := false; !atRest; {
		runs := harness.Ask[int](c.Rig, runsSQL)
		c.Until(func() bool {
			c.pass()
			atRest = harness.Ask[bool](c.Rig, atRestSQL)
			return atRest || harness.Ask[int](c.Rig, runsSQL) > runs+100
		}, "the queue is at rest")
	}
}

// A crowdJob is a row of rebase.jobs, with its relations.
type crowdJob struct {
	ID                             int64
	Task, Lane, Key, Meta, Error   string
	Status                         rebase.Status
	Payload                        crowdPayload
	CreatedAt                      time.Time
	FinishedAt                     *time.Time
	Parked, Delayed, HasTurn, Left bool // Left: it has no place in its sequence
	Parent                         int64
	Sequence                       string
	After                          []int64
}

const crowdSQL = `
select j.id, j.task, j.lane, coalesce(j.idempotency_key, ''), j.meta ->> 'm', coalesce(j.last_error, ''), j.status::text, j.payload, j.created_at, j.finished_at,
  j.run_at > '9999-01-01', j.run_at between now() and '9999-01-01', coalesce(c.place < 0, false), c.place is null,
  coalesce(d.parent, 0), coalesce(c.sequence, ''), c.after
from rebase.jobs j
left join rebase.details d using (id)
left join rebase.conditions c using (id)
order by j.id`

func rowsOf[T any](c *crowd, sql string) []*T {
	rows, _ := c.Pool.Query(c.T.Context(), sql) // CollectRows returns the error
	list, err := pgx.CollectRows(rows, pgx.RowToAddrOfStructByPos[T])
	require.NoError(c.T, err)
	return list
}

// A crowdChange is a change of a status. Those of one statement have any order. A claim follows the commits that made it possible.
type crowdChange struct {
	ID       int64
	Old, New rebase.Status
	Error    string
}

const statusDeleted rebase.Status = "deleted"

const auditSQL = `
create table changes (n bigint generated always as identity, id bigint, old text, new text, error text);
create function note() returns trigger language plpgsql security definer as $$
begin
  insert into public.changes (id, old, new, error) values (old.id, old.status, coalesce(new.status, 'deleted'), coalesce(new.last_error, ''));
  return null;
end $$;
create trigger changed after update on rebase.jobs for each row when (old.status <> new.status) execute function note();
create trigger deleted after delete on rebase.jobs for each row execute function note()`
