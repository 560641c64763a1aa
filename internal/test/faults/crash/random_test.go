//go:build unix

// A drain during which processes are killed at random. Kills are spread
// over the work, not over time, so that each hits processes that are busy, however fast
// the machine is. A killed process is replaced immediately, as a supervisor would.

package crash

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"
)

// A Plan contains the size of a run.
type Plan struct {
	Jobs, Kills, Workers int
	MaxAttempts          int
	Longest              time.Duration // of the few long jobs
}

// produce commits jobs from four goroutines, in transactions of 1 to 50.
func (p Plan) produce(ctx context.Context, maker *Producer, seed uint64) error {
	errs := make([]error, 4)
	var all sync.WaitGroup
	for i := range errs {
		all.Go(func() {
			r := rand.New(rand.NewPCG(seed, uint64(i)+1))
			for left := p.Jobs*(i+1)/4 - p.Jobs*i/4; left > 0 && errs[i] == nil; {
				batch := make([]Payload, min(1+r.IntN(50), left))
				for k := range batch {
					batch[k] = p.mixed(r)
				}
				_, errs[i] = maker.Make(ctx, r, batch...)
				left -= len(batch)
			}
		})
	}
	all.Wait()
	return errors.Join(errs...)
}

// mixed draws a payload: mostly short, some long, some that complete in a transaction of
// their own; some that fail once, if they have more than one attempt. The long ones limit
// what can be checked: a job that happens to run at three kills looks the same as one that
// kills its process, and a job of half a second happens to do so in one run of thirty.
func (p Plan) mixed(r *rand.Rand) Payload {
	job := Payload{For: upTo(r, 4*time.Millisecond)}
	switch n := r.IntN(200); {
	case n < 20:
		job.Does, job.For = doesComplete, job.For/4
	case n < 24:
		job.For = upTo(r, p.Longest)
	case n < 28:
		job.Does = doesQuery
	case n < 30 && p.MaxAttempts > 1:
		job.Does = doesFail
	}
	return job
}

func upTo(r *rand.Rand, d time.Duration) time.Duration { return time.Duration(r.Int64N(int64(d))) }

// kill kills a random process each time that a random share of the work is done.
func (p Plan) kill(ctx context.Context, fleet *Fleet, r *rand.Rand) error {
	marks := make([]int, p.Kills)
	for i := range marks {
		marks[i] = r.IntN(p.Jobs * 9 / 10)
	}
	slices.Sort(marks)
	for _, mark := range marks {
		err := fleet.Await(ctx, "the next kill", "select count(*) >= $1 from rebase.jobs where finished_at is not null", mark)
		if err != nil {
			return err
		}
		living := fleet.Living()
		if len(living) < p.Workers {
			return fmt.Errorf("%d workers are left of %d: one ended by itself", len(living), p.Workers)
		}
		victim := Proc{living[r.IntN(len(living))], fleet}
		if err := victim.Kill(); err != nil {
			return err
		}
		if _, err := fleet.Start(); err != nil {
			return err
		}
	}
	return nil
}
