package behaviour_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/child"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// A keyRace changes documents in transactions that also enqueue an index job for them, while workers index them.
type keyRace struct {
	r       *harness.Rig
	level   pgx.TxIsoLevel
	running [30]atomic.Int32 // runs of each document; at most 1
	overlap atomic.Int32
}

// change changes a document or two, and enqueues a job for each with the transaction. One in ten rolls back.
func (k *keyRace) change(ctx context.Context, rng *rand.Rand) error {
	tx, err := k.r.Pool.BeginTx(ctx, pgx.TxOptions{IsoLevel: k.level})
	if err != nil {
		return err
	}
	defer tx.Rollback(ctx)
	doc := rng.IntN(len(k.running))
	var items []rebase.Item
	for i := range 1 + rng.IntN(3) { // also twice the same document
		one := (doc + i/2) % len(k.running)
		if _, err := tx.Exec(ctx, `update docs set version = version + 1 where id = $1`, one); err != nil {
			return err
		}
		opts := &rebase.EnqueueOptions{IdempotencyKey: fmt.Sprint(one), Replace: true}
		if rng.IntN(4) == 0 {
			opts = &rebase.EnqueueOptions{IdempotencyKey: fmt.Sprint(one), Debounce: time.Duration(rng.IntN(50)) * time.Millisecond, MaxWait: 200 * time.Millisecond}
			opts.Replace = opts.Debounce == 0
			if opts.Replace {
				opts.MaxWait = 0
			}
		}
		items = append(items, index.Item(one, opts))
	}
	if _, err := k.r.Q.EnqueueManyTx(ctx, tx, items); err != nil {
		return err
	}
	if err := child.Pause(ctx, time.Duration(rng.IntN(20))*time.Millisecond); err != nil || rng.IntN(10) == 0 {
		return err
	}
	return tx.Commit(ctx)
}

// changeMany calls change until n calls have succeeded. With REPEATABLE READ some fail, but not a hundred in a row.
func (k *keyRace) changeMany(ctx context.Context, rng *rand.Rand, n int) error {
	for range n {
		err := k.change(ctx, rng)
		for tries := 1; err != nil && tries < 100; tries++ {
			err = k.change(ctx, rng)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// handle indexes the version that it reads, and ends in every way in which a job can end or run again.
func (k *keyRace) handle(ctx context.Context, job *rebase.Job, doc int) error {
	if k.running[doc].Add(1) > 1 {
		k.overlap.Add(1)
	}
	ends := sync.OnceFunc(func() { k.running[doc].Add(-1) })
	defer ends()
	const indexSQL = `update docs set indexed = greatest(indexed, (select version from docs where id = $1)) where id = $1`
	switch rand.IntN(10) {
	case 0:
		return rebase.Snooze(20 * time.Millisecond)
	case 1:
		return errors.New("try again")
	case 2:
		return pgx.BeginFunc(ctx, k.r.Pool, func(tx pgx.Tx) error {
			if _, err := tx.Exec(ctx, indexSQL, doc); err != nil {
				return err
			}
			ends() // the job ends with the commit, before the handler returns
			return job.CompleteTx(ctx, tx)
		})
	}
	_, err := k.r.Pool.Exec(ctx, indexSQL, doc)
	return err
}

// For each document, a run sees the last committed version, and no two runs of a document overlap.
//
// These are the rare limits of guarantee 6:
//   - A prefetched job counts as running, so a replacement does not change it.
//   - If a handler enqueues a replacement for its own job and then fails, the count of attempts is not reset.
//
// Guarantee 6 also covers a cancelled attempt: the job that follows it waits until the handler's context has ended, or
// the lease has expired.
func TestTheLastChangeOfEachKeyIsSeenByARun(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	for _, level := range []pgx.TxIsoLevel{pgx.ReadCommitted, pgx.RepeatableRead} {
		t.Run(string(level), func(t *testing.T) {
			t.Parallel()
			r := harness.NewRig(t)
			k := &keyRace{r: r, level: level}
			r.Exec(`create table docs (id int primary key, version int not null default 0, indexed int not null default 0)`)
			r.Exec(`insert into docs (id) select i from generate_series(0, $1::int - 1) i`, len(k.running))
			for range 2 {
				w := r.Worker(&rebase.WorkerOptions{Concurrency: 5, Backoff: harness.At(20 * time.Millisecond), MaxAttempts: 100})
				index.Handle(w, k.handle, nil)
				r.Start(w)
			}
			seed := rand.Uint64()
			t.Logf("seed %d", seed)
			var enqueuers sync.WaitGroup
			errs := make([]error, 6)
			for i := range errs {
				rng := rand.New(rand.NewPCG(seed, uint64(i)))
				enqueuers.Go(func() { errs[i] = k.changeMany(t.Context(), rng, harness.Rounds(50, 500)) })
			}
			enqueuers.Wait()
			require.NoError(t, errors.Join(errs...))
			r.Until(func() bool { // one snapshot, because a worker may be making a job of the last row
				return harness.Ask[int](r, `select count(*) from (select from rebase.jobs where finished_at is null union all select from rebase.replacements) x`) == 0
			}, "all jobs have ended")
			require.Zero(t, harness.Ask[int](r, `select count(*) from docs where indexed < version`), "documents whose last change no run has seen")
			require.Zero(t, k.overlap.Load())
			t.Logf("versions: %d, jobs: %d", harness.Ask[int](r, `select sum(version) from docs`), r.Count(`true`))
		})
	}
}
