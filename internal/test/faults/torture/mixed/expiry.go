//go:build unix

// The jobs of the task "offer" expire within seconds. They have a rate, wait, fail, and stand in sequences, so they expire
// at the head of a lane and outside it. Some run beyond their expiry, where faults interrupt them. expiry.sql has the rules.

package mixed

import (
	"context"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/child"
)

const offer rebase.Task[payload] = "offer"

// offerRunSQL notes the time of the claim, which a slow process cannot delay.
const offerRunSQL = `insert into mixed.offer_runs values ($1::bigint, $2::bigint, $3::timestamptz)`

func handleOffers(w *rebase.Worker, pool *pgxpool.Pool) {
	offer.Handle(w, func(ctx context.Context, j *rebase.Job, p payload) error {
		if _, err := pool.Exec(ctx, offerRunSQL, j.ID, p.N, j.UpdatedAt); err != nil {
			return err
		}
		// Restart removes the expiry, and an interruption postpones it. Such a job must still end before the check.
		if j.ExpiresAt == nil || j.ExpiresAt.Sub(j.UpdatedAt) > time.Minute {
			return nil
		}
		switch p.N % 4 {
		case 0:
			return errPlanned
		case 1:
			return j.Sleep(ctx, "decision", 2*time.Second)
		case 2:
			return child.Pause(ctx, 2*time.Second)
		}
		return nil
	}, &rebase.TaskOptions{MaxAttempts: 1000, Rate: rebase.Rate{Jobs: 4, Burst: 2}})
}

// offerSQL notes the earliest and the latest expiry that the enqueue before it can have stored.
const offerSQL = `insert into mixed.offers values ($1::bigint, now() + $2::interval, clock_timestamp() + $2::interval)`

func (l *Load) produceOffers(ctx context.Context, r *rand.Rand) (string, error) {
	p := payload{N: l.n.Add(1)}
	o := &rebase.EnqueueOptions{ExpiresIn: time.Duration(200+r.IntN(3000)) * time.Millisecond, Lane: pick(r, "", "a")}
	switch r.IntN(5) {
	case 0:
		o.Sequence = "offers"
	case 1:
		o.IdempotencyKey, o.Replace = fmt.Sprint(p.N/100), true
	case 2:
		o.IdempotencyKey = "again"
	}
	return "ExpiresIn", l.transact(ctx, r, func(tx pgx.Tx) error {
		if _, err := offer.EnqueueTx(ctx, rebase.New(l.producer, nil), tx, p, o); err != nil {
			return err
		}
		_, err := tx.Exec(ctx, offerSQL, p.N, o.ExpiresIn)
		return err
	})
}
