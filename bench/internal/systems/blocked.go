package systems

// A service in which one customer cannot start more jobs. The first task gets half of the stream, in the lanes of other
// customers. The few jobs that the blocked lane starts are not counted.

import (
	"context"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/rebasejobs/rebase"
)

// A Block is the reason for which a lane cannot start jobs.
type Block string

// The blocks also name the values of a scenario.
const (
	ByPause       Block = "paused"
	ByRate        Block = "rate"
	ByConcurrency Block = "concurrency"
)

const (
	blockedTask = "service-000"
	blockedLane = "importer"
	activeLanes = 100 // of the stream
	dailyRate   = 100 // of each lane; only the blocked one reaches it
)

// futureInLanesSQL gives each lane four jobs.
const futureInLanesSQL = `
insert into rebase.jobs (task, lane, run_at)
select $1, 'tenant-' || i / 4, now() + interval '1 day' + i * interval '1 s'
from generate_series(0, $2::int - 1) i`

const blockedSQL = `
insert into rebase.jobs (task, lane, payload, run_at)
select $1, $2, '{}', now() - interval '1 hour' + i * interval '1 ms'
from generate_series(1, $3::int) i`

func (s Service) fillBlocked(ctx context.Context, c *rebaseClient) error {
	if _, err := c.pool.Exec(ctx, futureInLanesSQL, blockedTask, s.Future); err != nil {
		return err
	}
	if _, err := c.pool.Exec(ctx, blockedSQL, blockedTask, blockedLane, s.Blocked); err != nil {
		return err
	}
	if s.Block != ByPause {
		return nil
	}
	return c.queue.PauseLane(ctx, blockedTask, blockedLane)
}

// besideBlock draws a job of the stream.
func (s Service) besideBlock(r *rand.Rand) serviceJob {
	if r.IntN(2) == 0 {
		return serviceJob{task: blockedTask, Lane: fmt.Sprint("tenant-", r.IntN(activeLanes))}
	}
	return serviceJob{task: serviceTask(1 + r.IntN(s.Tasks-1))}
}

// declare adds the limit to the options of the blocked task.
func (b Block) declare(opts *rebase.TaskOptions) {
	switch b {
	case ByRate:
		opts.LaneRate = rebase.Rate{Jobs: dailyRate, Per: 24 * time.Hour, Burst: dailyRate}
	case ByConcurrency:
		opts.LaneConcurrency = laneLimit
		opts.Timeout = time.Hour
	}
}

// run handles a job of the blocked lane. Under LaneConcurrency, the job keeps its slot until the worker stops.
func (b Block) run(stopping <-chan struct{}) {
	if b == ByConcurrency {
		<-stopping
	}
}
