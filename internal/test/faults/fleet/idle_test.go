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
	connections  int
	rounds, most int64 // of the workers while idle; most is the maximum of one worker's polls
	looked       []int // workers that polled for a job
	runs         int64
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
	if err := f.quiet(ctx, b.settle); err != nil {
		return nil, err
	}
	r := new(idleResult)
	if err := b.pool.QueryRow(ctx, connectionsSQL, workerName).Scan(&r.connections); err != nil {
		return nil, err
	}
	if err := f.watch(ctx, b.idleFor, r); err != nil {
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

// quiet waits until the workers poll so rarely that all of them must be idle, and at least for the time
// settle. An idle worker polls every 30 s, so within a second a tenth of them is many. A worker that is
// awake, or does not know yet whether it may sleep, polls more than once.
func (f *fleet) quiet(ctx context.Context, settle time.Duration) error {
	began := time.Now()
	for seen := int64(-1); ; {
		all, err := f.reports(ctx)
		if err != nil {
			return err
		}
		looks := total(all).Looks
		if seen >= 0 && looks-seen <= int64(len(f.procs)/10) && time.Since(began) >= settle {
			return nil
		}
		seen = looks
		if err := child.Pause(ctx, time.Second); err != nil {
			return fmt.Errorf("waiting for the workers to be idle: %w", err)
		}
	}
}

// watch counts what idle workers do.
func (f *fleet) watch(ctx context.Context, d time.Duration, r *idleResult) error {
	before, err := f.reports(ctx)
	if err != nil {
		return err
	}
	if err := child.Pause(ctx, d); err != nil {
		return err
	}
	after, err := f.reports(ctx)
	if err != nil {
		return err
	}
	r.rounds = total(after).Rounds - total(before).Rounds
	for i := range after {
		r.most = max(r.most, after[i].Looks-before[i].Looks)
	}
	return nil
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
