//go:build unix

// Jobs with Sequence and After, and the task "metered", whose limits never change. A payload repeats the options of its job, so the
// rules of order.sql and limits.sql need none of the tables that a pass keeps.

package mixed

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/store/listing"
	"github.com/rebasejobs/rebase/internal/test/child"
)

// limits.sql repeats these numbers.
var (
	metered = rebase.TaskOptions{
		Rate: rebase.Rate{Jobs: 12, Burst: 4}, LaneRate: rebase.Rate{Jobs: 5, Burst: 2}, LaneConcurrency: 2,
		Priority: 1, LanePriorities: map[string]int{"c": 1},
	}
	meteredLimits = []rebase.Limits{{Task: "metered", Slots: 3}, {Task: "metered", Lane: "c", Rate: rebase.Rate{Jobs: 3, Burst: 1}}}
)

// awaitable are the tasks whose jobs can be in a sequence or in After.
var awaitable = []string{"ordered", "flow", "metered", "parent", "unique", "mail", "index"}

func handleOrdered(ctx context.Context, j *rebase.Job, p payload) error {
	if err := handle(ctx, j, p); err != nil || j.Runs > 1 {
		return err
	}
	switch p.N % 23 {
	case 0:
		return rebase.Permanent(errPlanned)
	case 1:
		return rebase.ErrCancelled
	case 2, 3:
		return errPlanned
	case 4:
		return rebase.Snooze(300 * time.Millisecond)
	}
	return nil
}

// sequence returns a name that is in use for a few seconds, so that a blocked sequence does not grow indefinitely.
func sequence(r *rand.Rand, n int64) string { return fmt.Sprint(n/200, pick(r, "x", "y", "z")) }

// recentSQL returns one of the newest jobs of the tasks $1. If $2 is true, it prefers unfinished jobs.
const recentSQL = `
select id
from (select id, finished_at from rebase.jobs where task = any($1::text[]) order by id desc limit 30) j
order by $2::boolean and finished_at is not null, random()
limit 1`

func (l *Load) produceOrdered(ctx context.Context, r *rand.Rand) (string, error) {
	task := pick(r, "ordered", "ordered", "ordered", "flow", "flow", "metered")
	n := map[string]int{"ordered": 1 + r.IntN(3), "flow": 1, "metered": 5}[task]
	return task, l.transact(ctx, r, func(tx pgx.Tx) error { return l.insertOrdered(ctx, tx, r, task, n) })
}

func (l *Load) insertOrdered(ctx context.Context, tx pgx.Tx, r *rand.Rand, task string, n int) error {
	items, lane := make([]rebase.Item, n), pick(r, "a", "b", "c")
	for i := range items {
		p := payload{N: l.n.Add(1), AnyOutcome: r.IntN(3) == 0}
		if task == "ordered" && r.IntN(4) > 0 || r.IntN(6) == 0 {
			p.Sequence = sequence(r, p.N)
		}
		for task == "ordered" && p.Sequence == "" && p.After == nil || r.IntN(6) == 0 {
			var id int64
			if err := tx.QueryRow(ctx, recentSQL, awaitable, r.IntN(4) > 0).Scan(&id); err != nil {
				return err
			}
			p.After = append(p.After, id)
		}
		o := &rebase.EnqueueOptions{Sequence: p.Sequence, After: p.After, AnyOutcome: p.AnyOutcome, Lane: lane, MaxAttempts: 20}
		if task == "ordered" && r.IntN(5) == 0 {
			o.IdempotencyKey, o.Delay = fmt.Sprint(p.N/40), 300*time.Millisecond
		}
		items[i] = rebase.Item{Task: task, Payload: p, Options: o}
	}
	_, err := rebase.New(l.producer, nil).EnqueueManyTx(ctx, tx, items)
	return err
}

// operateOrdered acts on a job that waits, or that others may wait for.
func (l *Load) operateOrdered(ctx context.Context, r *rand.Rand) (what string, err error) {
	q := rebase.New(l.operator, nil)
	what = pick(r, "Cancel one", "Cancel one", "Delete one", "Retry one", "Retry one", "RunNow one", "RunNow ordered", "Redrive blockers", "lock one", "Explain",
		"MarkSucceeded", "MarkSucceeded", "MarkSucceeded", "Edit", "Edit", "Edit")
	if r.IntN(50) == 0 {
		_, err = q.CancelAll(ctx, rebase.Filter{Sequence: sequence(r, l.n.Load())}, "by an operator")
		return "CancelAll sequence", err
	}
	if what == "MarkSucceeded" || what == "Edit" {
		return what, l.repair(ctx, r, what)
	}
	// A failover between the query and the call can give the id to a job of another task, so the calls that discard jobs name both.
	f := rebase.Filter{Task: pick(r, "ordered", "ordered", "ordered", "flow", "metered", "mail")}
	var id int64
	if err := l.operator.QueryRow(ctx, recentSQL, []string{f.Task}, what != "Retry one").Scan(&id); err != nil {
		return what, err
	}
	f.IDs = rebase.IDs(id)
	switch what {
	case "Cancel one":
		_, err = q.CancelAll(ctx, f, "by an operator")
	case "Delete one":
		_, err = q.DeleteAll(ctx, f)
	case "Retry one":
		err = q.Retry(ctx, id)
	case "RunNow one":
		_, err = q.RunNow(ctx, f)
	case "RunNow ordered":
		_, err = q.RunNow(ctx, rebase.Filter{Task: "ordered"})
	case "Redrive blockers":
		err = l.unblock(ctx)
	case "lock one":
		err = pgx.BeginFunc(ctx, l.operator, func(tx pgx.Tx) error {
			_, err := tx.Exec(ctx, `select from rebase.jobs where task = 'ordered' and status = 'pending' order by id desc limit 10 for update skip locked`)
			return errors.Join(err, child.Pause(ctx, 200*time.Millisecond))
		})
	case "Explain":
		_, err = q.Explain(ctx, id)
	}
	return what, err
}

// The job that has taken the key of a dead letter may wait for that dead letter, which then cannot be retried.
const deleteDisplacedSQL = `
delete from rebase.jobs d
where d.dead and d.task = 'ordered'
and exists (select from rebase.jobs j where j.task = d.task and j.idempotency_key = d.idempotency_key and j.finished_at is null)`

// unblock retries the dead letters that other jobs may wait for, even if a newer job with the key has succeeded.
func (l *Load) unblock(ctx context.Context) (err error) {
	for _, task := range awaitable {
		_, e := rebase.New(l.operator, nil).Redrive(listing.Confirmed(ctx), rebase.Filter{Task: task}, 0)
		err = errors.Join(err, e)
	}
	return err
}
