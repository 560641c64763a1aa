//go:build unix

// Three tasks have batches. "post" commits its effects with CompleteTx, while operators cancel and restart its running jobs.
// "copy" does its work in two commits, and returns nil if its context ends between them. A bad job of either task makes
// the whole call return Permanent. "paced in batches" has ByLane, a LaneRate and two attempts. All its first attempts fail,
// so the last ones grow again. batches.sql has the rules.

package mixed

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/child"
)

const (
	postTask rebase.Task[entry] = "post"
	copyTask rebase.Task[entry] = "copy"
	laneTask rebase.Task[entry] = "paced in batches"
)

// An entry is the payload of these tasks.
type entry struct {
	N    int64
	Bad  bool `json:",omitempty"`
	Slow bool `json:",omitempty"` // its first run exceeds copyLimit
}

const copyLimit = 300 * time.Millisecond

// limitCopies is a middleware that ends the first run of a copy early, as a shutdown does more rarely.
func limitCopies(next rebase.Handler) rebase.Handler {
	return func(ctx context.Context, j *rebase.Job) error {
		if j.Task != string(copyTask) || j.Runs > 1 {
			return next(ctx, j)
		}
		ctx, cancel := context.WithTimeout(ctx, copyLimit)
		defer cancel()
		return next(ctx, j)
	}
}

func handleBatches(w *rebase.Worker, pool *pgxpool.Pool) {
	postTask.HandleBatch(w, func(ctx context.Context, b rebase.Batch[entry]) error {
		if err := child.Pause(ctx, 200*time.Millisecond); err != nil {
			return err
		}
		return pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
			if err := writeParts(ctx, tx.Exec, b, "effect"); err != nil {
				return err
			}
			return b.CompleteTx(ctx, tx)
		})
	}, &rebase.BatchOptions{Size: 8, Concurrency: 1})

	copyTask.HandleBatch(w, func(ctx context.Context, b rebase.Batch[entry]) error {
		if err := writeParts(ctx, pool.Exec, b, "first half"); err != nil {
			return err
		}
		slow := slices.ContainsFunc(b, func(j *rebase.BatchJob[entry]) bool { return j.Payload.Slow && j.Job.Runs == 1 })
		if slow && child.Pause(ctx, 3*copyLimit) != nil {
			return nil
		}
		return writeParts(ctx, pool.Exec, b, "second half")
	}, &rebase.BatchOptions{Size: 8, Concurrency: 1, Interval: 300 * time.Millisecond})

	laneTask.HandleBatch(w, func(ctx context.Context, b rebase.Batch[entry]) error {
		if err := noteCall(ctx, pool, b); err != nil {
			return err
		}
		if slices.ContainsFunc(b, func(j *rebase.BatchJob[entry]) bool { return j.Payload.Bad || j.Job.Attempts == 1 }) {
			return fmt.Errorf("a call of %d has failed", len(b))
		}
		return nil
	}, &rebase.BatchOptions{Size: 4, ByLane: true, LaneRate: rebase.Rate{Jobs: 5}, MaxAttempts: 2})
}

// noteCall records the lanes and the order of a batch.
func noteCall(ctx context.Context, pool *pgxpool.Pool, b rebase.Batch[entry]) error {
	var lanes []string
	for _, j := range b {
		lanes = append(lanes, j.Job.Lane)
	}
	sorted := slices.IsSortedFunc(b, func(x, y *rebase.BatchJob[entry]) int { return cmp.Compare(x.Job.ID, y.Job.ID) })
	_, err := pool.Exec(ctx, `insert into mixed.batch_calls values ($1::bigint, $2::text[], $3::boolean)`, b[0].Job.ID, lanes, sorted)
	return err
}

// produceInLanes pauses after each enqueue, so that the rate is enough for both attempts.
func (l *Load) produceInLanes(ctx context.Context, r *rand.Rand) (string, error) {
	defer func() { _ = child.Pause(ctx, 2500*time.Millisecond) }() // the end of ctx only shortens it
	items := make([]rebase.Item, 8)
	for i := range items {
		items[i] = laneTask.Item(entry{N: l.n.Add(1), Bad: i == 7}, &rebase.EnqueueOptions{Lane: pick(r, "a", "b")})
	}
	return "batch by lane", l.transact(ctx, r, func(tx pgx.Tx) error {
		_, err := rebase.New(l.producer, nil).EnqueueManyTx(ctx, tx, items)
		return err
	})
}

const partsOfBatchSQL = `insert into mixed.batch_parts select n, $2::text, cardinality($1::bigint[]) from unnest($1::bigint[]) n`

// writeParts records a part of the work of each job, unless one of them is bad.
func writeParts(ctx context.Context, exec func(context.Context, string, ...any) (pgconn.CommandTag, error), b rebase.Batch[entry], part string) error {
	var numbers []int64
	for _, j := range b {
		if j.Payload.Bad {
			return rebase.Permanent(errPlanned)
		}
		numbers = append(numbers, j.Payload.N)
	}
	_, err := exec(ctx, partsOfBatchSQL, numbers, part)
	return err
}

func (l *Load) driveBatches(ctx context.Context, r *rand.Rand) (string, error) {
	if r.IntN(4) > 0 {
		return l.disturbPost(ctx, r)
	}
	task := rebase.Task[entry](pick(r, string(postTask), string(copyTask)))
	return "batch", l.transact(ctx, r, func(tx pgx.Tx) error {
		for range 2 + r.IntN(5) {
			e := entry{N: l.n.Add(1), Bad: r.IntN(30) == 0, Slow: r.IntN(10) == 0}
			o := &rebase.EnqueueOptions{MaxAttempts: 100, Lane: pick(r, "", "a")}
			if _, err := task.EnqueueTx(ctx, rebase.New(l.producer, nil), tx, e, o); err != nil {
				return err
			}
			if _, err := tx.Exec(ctx, `insert into mixed.entries values ($1::bigint, $2::text, $3::boolean)`, e.N, string(task), e.Bad); err != nil {
				return err
			}
		}
		return nil
	})
}

// victimSQL selects only first runs, so that the other jobs of the call get their turn.
const victimSQL = `select id from rebase.jobs where task = 'post' and status = 'running' and runs = 1 order by random() limit 1`

// disturbPost takes a job away from a call.
func (l *Load) disturbPost(ctx context.Context, r *rand.Rand) (string, error) {
	var id int64
	err := l.operator.QueryRow(ctx, victimSQL).Scan(&id)
	switch q := rebase.New(l.operator, nil); {
	case errors.Is(err, pgx.ErrNoRows), r.IntN(3) > 0:
		return "no disturbance of a batch", nil
	case err != nil:
		return "Restart in a batch", err
	case r.IntN(3) == 0:
		return "Cancel in a batch", q.Cancel(ctx, id, "by an operator")
	default:
		return "Restart in a batch", q.Restart(ctx, id, 0)
	}
}
