//go:build unix

package fleet

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/rebasejobs/rebase"
)

// The tasks.
const (
	taskNoop  = "load.noop"  // does nothing
	taskTimed = "load.timed" // takes as long as -handler sets
	taskProbe = "load.probe" // reports when it began
	taskLaned = "load.laned" // has lanes, limits or a rate
)

// A bench is what the parts share.
type bench struct {
	url  string
	pool *pgxpool.Pool
	q    *rebase.Queue

	processes, slots, jobs, timed int // workers
	handler                       time.Duration
	idlers, probes                int // idle
	idleFor                       time.Duration
	clients, serverConns          int // enqueuers
	enqueueFor                    time.Duration

	laneSlots            int
	limited, laneJobs    int // limit
	laneHandler, rateFor time.Duration
}

// quiet drops the library's log messages below Warn.
var quiet = slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelWarn}))

// fill makes n jobs.
func (b *bench) fill(ctx context.Context, task string, n int) error {
	items := make([]rebase.Item, n)
	for i := range items {
		items[i] = rebase.Item{Task: task, Payload: i}
	}
	for part := range slices.Chunk(items, 5000) {
		if _, err := b.q.EnqueueMany(ctx, part); err != nil {
			return err
		}
	}
	return nil
}

// execAll runs statements one after the other, none of them in a transaction with others.
func (b *bench) execAll(ctx context.Context, statements ...string) error {
	for _, sql := range statements {
		if _, err := b.pool.Exec(ctx, sql); err != nil {
			return fmt.Errorf("%s: %w", sql, err)
		}
	}
	return nil
}
