//go:build unix

// Tasks with one rate and no other limit. Single jobs find their buckets full, so skims take the tokens. A rare crowd of
// jobs empties a bucket, and counted claims take over. limits.sql has the rules, and repeats the numbers.

package mixed

import (
	"context"
	"math/rand/v2"

	"github.com/jackc/pgx/v5"

	"github.com/rebasejobs/rebase"
)

var (
	pace        = rebase.Rate{Jobs: 5, Burst: 2}
	pacedLimits = rebase.Limits{Task: "paced by an operator", Rate: pace}
)

func handlePaced(w *rebase.Worker) {
	rebase.Handle(w, "paced", handle, &rebase.TaskOptions{Rate: pace})
	rebase.Handle(w, "paced in lanes", handle, &rebase.TaskOptions{LaneRate: pace})
	rebase.Handle(w, pacedLimits.Task, handle, nil)
}

func (l *Load) producePaced(ctx context.Context, r *rand.Rand) (string, error) {
	items := make([]rebase.Item, 1)
	if r.IntN(15) == 0 {
		items = make([]rebase.Item, 8)
	}
	task := pick(r, "paced", "paced in lanes", pacedLimits.Task)
	o := &rebase.EnqueueOptions{Lane: pick(r, "a", "b"), MaxAttempts: 20}
	for i := range items {
		items[i] = rebase.Item{Task: task, Payload: payload{N: 10 * l.n.Add(1)}, Options: o} // handle returns immediately
	}
	return "paced", l.transact(ctx, r, func(tx pgx.Tx) error {
		_, err := rebase.New(l.producer, nil).EnqueueManyTx(ctx, tx, items)
		return err
	})
}
