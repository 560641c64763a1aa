package recorder

import (
	"context"
	"slices"
	"time"

	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/schema"
	"github.com/rebasejobs/rebase/internal/worker/dispatch"
)

// A restarted job waits for the end of its old lease; see schema/moves.sql. The worker that has ended the attempt
// shortens that wait. If it cannot, the job is only delayed.

// letGoSQL moves the jobs $1 to their wanted start, unless they have run again since the claims $2. It returns the ids
// of those that are locked.
var letGoSQL = `
with ` + schema.LetGo(`rows from (unnest($1::bigint[]), unnest($2::bigint[])) i (id, token)`, `$3::int`) + `
select l.id from locked l`

// noteRestarts remembers the restarted jobs among the mismatches. The dispatcher must have ended their attempts.
func (r *Recorder) noteRestarts(mismatches []dispatch.FenceMismatch) {
	for _, s := range mismatches {
		if s.Restarted {
			r.Log.Info("rebase: a running job was restarted", "job_id", s.ID, "task", s.Task, "attempt", s.Number, "worker", r.Worker)
			r.restarted = append(r.restarted, s.Attempt)
		}
	}
}

// releaseRestarted lets the restarted jobs run again. The next renewal returns to those that are locked.
func (r *Recorder) releaseRestarted(ctx context.Context) error {
	if len(r.restarted) == 0 {
		return nil
	}
	ids, fences := fencesOf(r.restarted)
	var locked []int64
	err := r.session.Round(ctx, r.Lease.Round(), pg.Statement{SQL: letGoSQL, Args: []any{ids, fences, r.Notify}, Rows: pg.Column(&locked)})
	if pg.IsRejected(err) { // renewals must go on, and the statement changes nothing once the lease has expired
		return nil
	}
	if err != nil {
		return err
	}
	r.restarted = slices.DeleteFunc(r.restarted, func(a *dispatch.Attempt) bool { return !slices.Contains(locked, a.ID) })
	if len(r.restarted) > 0 {
		r.Renew.By(time.Now().Add(time.Second / 5))
	}
	r.d.Wake()
	return nil
}
