// Command produce makes about 100 transactions a second over ten connections, until its standard input ends. They enqueue a plain job, one
// with UniqueFor, or both in either order. It prints the start and the end of each transaction in nanoseconds, and exits if one fails.
package main

import (
	"context"
	"fmt"
	"io"
	"log"
	"math/rand/v2"
	"os"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/rebasejobs/rebase"
)

// kinds has the UniqueFor of each job in a transaction.
var kinds = [][]time.Duration{{0}, {time.Hour}, {0, time.Hour}, {time.Hour, 0}}

func main() {
	config, err := pgxpool.ParseConfig(os.Getenv("DATABASE_URL"))
	if err != nil {
		log.Fatal(err)
	}
	config.MaxConns = 10
	pool, err := pgxpool.NewWithConfig(context.Background(), config)
	if err != nil {
		log.Fatal(err)
	}
	queue := rebase.New(pool, nil)
	stop := make(chan struct{})
	var producers sync.WaitGroup
	for range config.MaxConns {
		producers.Go(func() {
			for {
				select {
				case <-stop:
					return
				case <-time.After(rand.N(180 * time.Millisecond)):
					produce(context.Background(), pool, queue)
				}
			}
		})
	}
	_, _ = io.Copy(io.Discard, os.Stdin) // only its end counts
	close(stop)
	producers.Wait()
}

func produce(ctx context.Context, pool *pgxpool.Pool, queue *rebase.Queue) {
	began := time.Now()
	err := pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
		for _, uniqueFor := range kinds[rand.N(len(kinds))] {
			opts := rebase.EnqueueOptions{UniqueFor: uniqueFor}
			if uniqueFor > 0 {
				opts.IdempotencyKey = fmt.Sprint(rand.Int64())
			}
			if _, err := queue.EnqueueTx(ctx, tx, "job", 0, &opts); err != nil {
				return err
			}
			if _, err := tx.Exec(ctx, `select pg_sleep(0.005)`); err != nil { // the application's own work
				return err
			}
		}
		return nil
	})
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(began.UnixNano(), time.Now().UnixNano())
}
