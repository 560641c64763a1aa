//go:build unix

package fleet

import (
	"context"
	"time"

	"github.com/rebasejobs/rebase"
)

// taskRate is the rate of part rate.
var taskRate = rebase.Rate{Jobs: 300, Burst: 30}

func (b *bench) ratedRun(ctx context.Context) (share float64, err error) {
	n := int(float64(taskRate.Jobs) * b.rateFor.Seconds())
	if err := b.fillLanes(ctx, n, func(int) string { return "" }); err != nil {
		return 0, err
	}
	f, err := b.laneFleet(ctx, 4, workerConfig{Slots: b.laneSlots, Handler: time.Millisecond, Rate: taskRate, NoPolls: true})
	if err != nil {
		return 0, err
	}
	defer f.close()
	const begunSQL = `select count(*) >= $1 from rebase.jobs where runs > 0`
	if err := f.await(ctx, "half of the jobs to begin", begunSQL, n/2); err != nil {
		return 0, err
	}
	f.procs[0].kill()
	f.procs = f.procs[1:]
	if err := f.await(ctx, "all jobs to begin", begunSQL, n); err != nil {
		return 0, err
	}
	// The first second is left out, because it includes the burst.
	err = b.pool.QueryRow(ctx, `
		select count(*) / extract(epoch from max(started_at) - min(started_at)) / $1
		from rebase.jobs
		where started_at > (select min(started_at) from rebase.jobs) + interval '1 second'`, taskRate.Jobs).Scan(&share)
	return share, err
}
