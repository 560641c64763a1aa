//go:build unix

// The task "tender" starts three bids as its children, and selects between them and the signal "award" until it has got
// all four events. Its last bid waits for a signal that the tender sends after the award. So if an operator cancels or
// deletes the tender before that, only the cancellation of its children can end that bid. children.sql has the rules.

package mixed

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/bridge"
	"github.com/rebasejobs/rebase/internal/test/child"
)

const (
	tender rebase.Workflow[payload, struct{}] = "tender"
	bid    rebase.Workflow[payload, int64]    = "bid" // N is its position among the bids, and Parent is the N of its tender
	award  rebase.Signal[int64]               = "award"
	closed rebase.Signal[any]                 = "closed"
)

const lastBid = 2

func handleChildren(w *rebase.Worker, q *rebase.Queue) {
	tender.Handle(w, func(ctx context.Context, j *rebase.Job, p payload) (struct{}, error) {
		return struct{}{}, (&tenderRun{queue: q, job: j, n: p.N}).run(ctx)
	}, tireless)
	bid.Handle(w, handleBid, tireless)
}

// children.sql repeats which bids fail, and the results of the others.
func handleBid(ctx context.Context, j *rebase.Job, p payload) (int64, error) {
	price, err := rebase.Step(ctx, j, "price", func(ctx context.Context) (int64, error) {
		return 10*p.Parent + p.N, child.Pause(ctx, time.Duration(rand.IntN(100))*time.Millisecond)
	})
	switch {
	case err != nil:
	case p.N == lastBid:
		_, _, err = closed.Await(ctx, j, 0)
	case (p.Parent+p.N)%5 == 0:
		err = rebase.Permanent(errPlanned)
	}
	return price, err
}

// A tenderRun is one run of a tender.
type tenderRun struct {
	queue   *rebase.Queue
	job     *rebase.Job
	n       int64
	bids    []rebase.Child[int64]
	awarded int64
}

// An event is what a round of Select has got.
type event struct {
	name    string
	value   int64
	failure string
}

func (t *tenderRun) run(ctx context.Context) error {
	var open []rebase.Case
	for k := range int64(lastBid + 1) {
		b, err := bid.Start(ctx, t.job, fmt.Sprint("bid ", k), payload{N: k, Parent: t.n}, nil)
		if err != nil {
			return err
		}
		t.bids = append(t.bids, b)
		open = append(open, b)
	}
	awardCase := award.Into(&t.awarded)
	open = append(open, awardCase)
	// Only the first round can time out, so a wake-up that is lost leaves the job parked.
	timeout := time.Duration(t.n%2) * 100 * time.Millisecond
	for round := 0; len(open) > 0; round++ {
		first, err := t.job.Select(ctx, "next", timeout, open...)
		if err != nil {
			return err
		}
		e, err := t.react(ctx, first)
		if err != nil {
			return err
		}
		if err := t.note(ctx, round, e); err != nil {
			return err
		}
		if first == award {
			first = awardCase
		}
		open = slices.DeleteFunc(open, func(c rebase.Case) bool { return c == first })
		timeout = 0
	}
	return nil
}

func (t *tenderRun) react(ctx context.Context, first rebase.Case) (event, error) {
	switch first {
	case nil:
		return event{name: "timeout"}, nil
	case award:
		_, err := rebase.StepTx(ctx, t.job, "close", func(ctx context.Context, tx pgx.Tx) (any, error) {
			return nil, closed.SendTx(ctx, t.queue, tx, t.bids[lastBid].ID, nil)
		})
		return event{name: "award", value: t.awarded}, err
	}
	k := slices.IndexFunc(t.bids, func(b rebase.Child[int64]) bool { return b == first })
	price, failed, err := t.bids[k].Await(ctx, t.job)
	e := event{name: fmt.Sprint("bid ", k), value: price}
	if failed != nil {
		e.failure = failed.Message
	}
	return e, err
}

const noteSQL = `insert into mixed.choices values ($1::bigint, $2::bigint, $3::int, $4::text, $5::bigint, $6::text)`

// note records an event. It is no step, so a run also records the events that it replays.
func (t *tenderRun) note(ctx context.Context, round int, e event) error {
	pool, _ := bridge.Queue(t.queue)
	_, err := pool.Pool.Exec(ctx, noteSQL, t.job.ID, t.n, round, e.name, e.value, e.failure)
	return err
}

// driveTenders enqueues, awards and discards tenders. Operators retry none, because a cancelled bid would be a right
// result then.
func (l *Load) driveTenders(ctx context.Context, r *rand.Rand) (what string, err error) {
	switch n := r.IntN(100); {
	case n < 30:
		return "tender", l.transact(ctx, r, func(tx pgx.Tx) error {
			_, err := tender.Task().EnqueueTx(ctx, rebase.New(l.producer, nil), tx, payload{N: l.n.Add(1)}, nil)
			return err
		})
	case n < 45:
		return "award", l.award(ctx, r)
	case n < 57:
		what = pick(r, "Cancel tender", "Cancel tender", "Delete tender")
		return what, l.discardTender(ctx, what)
	}
	return "leave tenders", nil
}

// startedSQL returns an unfinished tender that has run, or 0.
const startedSQL = `select coalesce((select id from rebase.jobs where task = 'tender' and finished_at is null and runs > 0 order by random() limit 1), 0)`

func (l *Load) discardTender(ctx context.Context, what string) (err error) {
	var id int64
	if err := l.operator.QueryRow(ctx, startedSQL).Scan(&id); err != nil || id == 0 {
		return err
	}
	q, f := rebase.New(l.operator, nil), rebase.Filter{Task: string(tender), IDs: rebase.IDs(id)}
	if what == "Delete tender" {
		_, err = q.DeleteAll(ctx, f)
	} else {
		_, err = q.CancelAll(ctx, f, "by an operator")
	}
	return err
}

const unawardedSQL = `
select j.id, p.n
from rebase.jobs j
cross join lateral (select (j.payload ->> 'N')::bigint) p (n)
where j.task = 'tender' and j.finished_at is null and not exists (select from mixed.awards a where a.n = p.n)
order by random()
limit 1`

// award sends a tender its only signal.
func (l *Load) award(ctx context.Context, r *rand.Rand) error {
	var id, n int64
	if err := l.owner.QueryRow(ctx, unawardedSQL).Scan(&id, &n); errors.Is(err, pgx.ErrNoRows) {
		return nil
	} else if err != nil {
		return err
	}
	return l.transact(ctx, r, func(tx pgx.Tx) error {
		v := l.n.Add(1)
		if _, err := tx.Exec(ctx, `insert into mixed.awards values ($1::bigint, $2::bigint)`, n, v); err != nil {
			return err
		}
		return award.SendTx(ctx, rebase.New(l.producer, nil), tx, id, v)
	})
}
