//go:build unix

package main

import (
	"context"
	"errors"
	"log/slog"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/cluster"
	"github.com/rebasejobs/rebase/internal/bridge"
	"github.com/rebasejobs/rebase/internal/test/child"
)

// A shop places orders of 1,000 customers. The job of an order reads it, inserts an effect, and calls CompleteTx.
type shop struct {
	*cluster.Cluster
	rough  bool // a tenth of the transactions roll back, a tenth of the jobs are delayed, and half of the transactions begin on a random node
	anchor bool
	stop   func() error

	writes    sync.RWMutex // each transaction of the shop holds a read lock
	next      atomic.Int64 // the last id of an order
	confirmed sync.Map     // the ids of orders whose commit has returned nil
	invisible atomic.Int64 // attempts that did not see their order
}

type order struct{ Customer, ID int64 }

const ship rebase.Task[order] = "ship"

var errRollback = errors.New("roll back")

// openShop migrates the cluster and starts its workers.
func openShop(ctx context.Context, c citus, rough, anchor bool) (*shop, error) {
	pool, err := pgxpool.New(ctx, c[0].URL("postgres"))
	if err != nil {
		return nil, err
	}
	s := &shop{Cluster: cluster.Citus(pool, "orders", &rebase.Options{Logger: slog.New(slog.DiscardHandler)}), rough: rough, anchor: anchor}
	if err := s.Migrate(ctx); err != nil {
		return nil, err
	}
	working, cancel := context.WithCancel(ctx)
	ended := make(chan error)
	go func() { ended <- s.Run(working, s.worker) }()
	s.stop = sync.OnceValue(func() error {
		defer pool.Close()
		defer s.Close()
		cancel()
		return <-ended
	})
	return s, nil
}

func (s *shop) worker(node *cluster.Node) *rebase.Worker {
	if !s.anchor {
		bridge.Join(node.Queue, new(bridge.Node))
	}
	var opts *rebase.WorkerOptions
	if s.rough {
		opts = &rebase.WorkerOptions{MaxAttempts: 1000, Backoff: rebase.Exponential(time.Second, 1, time.Second), VisibilityTimeout: 15 * time.Second}
	}
	w := rebase.NewWorker(node.Queue, opts)
	ship.Handle(w, func(ctx context.Context, job *rebase.Job, o order) error {
		return s.transact(ctx, node, func(tx pgx.Tx) error {
			err := tx.QueryRow(ctx, `select id from orders where customer = $1 and id = $2`, o.Customer, o.ID).Scan(&o.ID)
			if errors.Is(err, pgx.ErrNoRows) {
				s.invisible.Add(1)
			}
			if err == nil {
				_, err = tx.Exec(ctx, `insert into effects values ($1, $2)`, o.Customer, o.ID)
			}
			if err != nil {
				return err
			}
			return job.CompleteTx(ctx, tx)
		})
	}, nil)
	return w
}

func (s *shop) transact(ctx context.Context, node *cluster.Node, f func(pgx.Tx) error) error {
	s.writes.RLock()
	defer s.writes.RUnlock()
	return pgx.BeginFunc(ctx, node.Pool, f)
}

// sell commits n orders with eight producers. It calls sold with the number of each confirmed order.
func (s *shop) sell(ctx context.Context, n int, sold func(int)) {
	var begun atomic.Int64
	var producers sync.WaitGroup
	for range 8 {
		producers.Go(func() {
			for i := int(begun.Add(1)); i <= n && ctx.Err() == nil; i = int(begun.Add(1)) {
				for err := s.place(ctx); err != nil && ctx.Err() == nil; err = s.place(ctx) {
					if !errors.Is(err, errRollback) {
						_ = child.Pause(ctx, 20*time.Millisecond) // the loop checks ctx
					}
				}
				sold(i)
			}
		})
	}
	producers.Wait()
}

func (s *shop) place(ctx context.Context) error {
	o := order{Customer: rand.Int64N(1000), ID: s.next.Add(1)}
	key := o.Customer
	if s.rough && rand.N(2) == 0 {
		key = rand.Int64N(1000)
	}
	node, err := s.Node(ctx, key)
	if err != nil {
		return err
	}
	err = s.transact(ctx, node, func(tx pgx.Tx) error {
		if _, err := tx.Exec(ctx, `insert into orders values ($1, $2)`, o.Customer, o.ID); err != nil {
			return err
		}
		var opts rebase.EnqueueOptions
		if s.rough && rand.N(10) == 0 {
			opts.Delay = 15 * time.Second // so that a clone has waiting jobs
		}
		if _, err := ship.EnqueueTx(ctx, node.Queue, tx, o, &opts); err != nil || !s.rough || rand.N(10) > 0 {
			return err
		}
		return errRollback
	})
	if err == nil {
		s.confirmed.Store(o.ID, true)
	}
	return err
}

// settle waits until all jobs have ended, and no transaction is prepared.
func settle(ctx context.Context, c citus) error {
	ctx, cancel := context.WithTimeout(ctx, 3*time.Minute)
	defer cancel()
	for _, sql := range []string{`select from rebase.jobs where finished_at is null`, `select from pg_prepared_xacts`} {
		for _, s := range c {
			if err := child.Until(ctx, s.pool, "no rows of: "+sql, `select not exists (`+sql+`)`); err != nil {
				return err
			}
		}
	}
	return nil
}
