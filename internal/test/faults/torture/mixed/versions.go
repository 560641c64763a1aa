//go:build unix

// The task "upgrade" has the Version of its process, which each deploy raises, and a branch for each Version up to that.
// A job must stay in the branch of its version. versions.sql has the rule.

package mixed

import (
	"context"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/rebasejobs/rebase"
)

const upgrade rebase.Task[payload] = "upgrade"

// A release is the code of one deploy.
type release struct {
	version int
	pool    *pgxpool.Pool
}

// startSQL notes nothing for a run that has lost its job, because a failover may have lost its claim.
const startSQL = `
insert into mixed.version_runs
select j.id, mixed.life(j.id), $3::integer, j.locked_by, $4::integer
from rebase.jobs j
where j.id = $1::bigint and j.fence = $2::bigint`

func (r release) handle(ctx context.Context, j *rebase.Job, p payload) error {
	if _, err := r.pool.Exec(ctx, startSQL, j.ID, j.Fence, j.Version, r.version); err != nil {
		return err
	}
	if p.N%3 == 0 && j.Runs == 1 { // no step shows that this job has begun
		return rebase.Snooze(time.Second)
	}
	branch := min(j.Version, r.version)
	nothing := func(pgx.Tx) (int64, error) { return 0, nil }
	f := &flow{job: j}
	f.effect(ctx, fmt.Sprint("open ", branch), nothing)
	f.do(func() error { return j.Sleep(ctx, "rest", time.Duration(p.N%4)*time.Second) })
	f.effect(ctx, fmt.Sprint("close ", branch), nothing)
	return f.err
}

// driveUpgrades enqueues a job, or gives the stopped ones to the workers again.
func (l *Load) driveUpgrades(ctx context.Context, r *rand.Rand) (string, error) {
	if r.IntN(10) == 0 {
		_, err := rebase.New(l.operator, nil).RunNow(ctx, rebase.Filter{Task: string(upgrade)})
		return "RunNow", err
	}
	_, err := upgrade.Enqueue(ctx, rebase.New(l.producer, nil), payload{N: l.n.Add(1)}, &rebase.EnqueueOptions{MaxAttempts: 100})
	return "upgrade", err
}
