//go:build unix

// Many workers with nothing to do. Their rounds are
// counted where pgx sends them. Then single jobs come,
// each when all are asleep again: does one begin, and how many workers polled for it?

package fleet

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/rebasejobs/rebase/internal/test/child"
)

// An idleResult is what part idle came to.
type idleResult struct {
	connections int
	looked      []int // workers that polled for a job
	runs        int64
}

func (b *bench) idleRun(ctx context.Context) (*idleResult, error) {
	if err := b.execAll(ctx, "truncate rebase.jobs, rebase.claims, rebase.paused"); err != nil {
		return nil, err
	}
	f, err := b.fleet(ctx, b.idlers, workerConfig{Slots: 5, Count: true, NoPolls: true})
	if err != nil {
		return nil, err
	}
	defer f.close()
	if err := f.awaitQuiet(ctx, b.idleFor); err != nil {
		return nil, fmt.Errorf("the workers do not become quiet: %w", err)
	}
	r := new(idleResult)
	if err := b.pool.QueryRow(ctx, connectionsSQL, workerName).Scan(&r.connections); err != nil {
		return nil, err
	}
	for i := range b.probes {
		if err := f.probe(ctx, r); err != nil {
			return nil, fmt.Errorf("probe %d: %w", i, err)
		}
	}
	last, err := f.end(ctx)
	if err != nil {
		return nil, err
	}
	if r.runs = total(last).Runs; r.runs != int64(b.probes) {
		return nil, fmt.Errorf("%d jobs, but handlers ran %d times", b.probes, r.runs)
	}
	return r, nil
}

// awaitQuiet waits for a period of the length d in which no worker polls twice, and the workers send at most three
// rounds each on average. The duties that follow a worker's start send more rounds, and a busy machine delays them. A
// worker that keeps polling or sending never has such a period.
func (f *fleet) awaitQuiet(ctx context.Context, d time.Duration) error {
	before, err := f.reports(ctx)
	if err != nil {
		return err
	}
	var rounds, polls int64
	for {
		if err := child.Pause(ctx, d); err != nil {
			return fmt.Errorf("the last period had %d rounds, and %d polls of one worker: %w", rounds, polls, err)
		}
		after, err := f.reports(ctx)
		if err != nil {
			return err
		}
		rounds = total(after).Rounds - total(before).Rounds
		polls = 0
		for i := range after {
			polls = max(polls, after[i].Looks-before[i].Looks)
		}
		if polls <= 1 && rounds <= int64(3*len(f.procs)) {
			return nil
		}
		before = after
	}
}

// probe enqueues a job and notes how soon it began and which workers polled for it. Workers that
// find no job poll a few milliseconds later, hence the pause.
func (f *fleet) probe(ctx context.Context, r *idleResult) error {
	before, err := f.reports(ctx)
	if err != nil {
		return err
	}
	if _, err := f.bench.q.Enqueue(ctx, taskProbe, nil, nil); err != nil {
		return err
	}
	select {
	case <-f.began:
	case <-time.After(time.Minute):
		return errors.Join(errors.New("it has not begun after a minute"), f.alive())
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	if err := child.Pause(ctx, 150*time.Millisecond); err != nil {
		return err
	}
	if err := f.await(ctx, "all workers to be asleep again", asleepSQL, len(f.procs)); err != nil {
		return err
	}
	after, err := f.reports(ctx)
	if err != nil {
		return err
	}
	n := 0
	for i := range after {
		if after[i].Looks > before[i].Looks {
			n++
		}
	}
	r.looked = append(r.looked, n)
	return nil
}
