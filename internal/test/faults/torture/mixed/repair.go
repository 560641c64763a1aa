//go:build unix

// Restart, MarkSucceeded and Edit. repair.sql has their rule, and the rules of order.sql judge their effect on other jobs.

package mixed

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/child"
)

// repairableSQL returns a dead letter of the task $1 if $2 is true, or else one of its newest unfinished jobs, which may be running.
const repairableSQL = `
select id, payload
from (select * from rebase.jobs where task = $1::text and (dead or finished_at is null) order by dead and $2::boolean desc, id desc limit 10) j
order by dead and $2::boolean desc, random()
limit 1`

func (l *Load) repair(ctx context.Context, r *rand.Rand, what string) error {
	q := rebase.New(l.operator, nil)
	task := pick(r, "ordered", "ordered", "metered", "mail")
	if what == "Edit" { // the rules of steps need each flow to end by itself
		task = pick(r, task, "flow")
	}
	var id int64
	var p payload
	if err := l.operator.QueryRow(ctx, repairableSQL, task, r.IntN(2) == 0).Scan(&id, &p); err != nil {
		return err
	}
	if what == "MarkSucceeded" {
		return q.MarkSucceeded(ctx, id, "by an operator")
	}
	p.Edits++
	edit := rebase.Edit{Payload: p}
	if task == "flow" && r.IntN(2) == 0 {
		edit.ForgetSteps = []string{"rest"} // the other steps must stay
	}
	if r.IntN(2) == 0 {
		edit.RunAt = time.Now().Add(time.Duration(r.IntN(1500)-500) * time.Millisecond)
	}
	if hasLanes := task == "ordered" || task == "metered"; hasLanes && r.IntN(2) == 0 {
		edit.Lane = new(pick(r, "a", "b"))
	}
	return q.Edit(ctx, id, edit)
}

// restart restarts a running job of any task. That must change nothing that another rule checks.
func (l *Load) restart(ctx context.Context, r *rand.Rand) (string, error) {
	if err := child.Pause(ctx, 200*time.Millisecond); err != nil {
		return "Restart", err
	}
	var id int64
	err := l.operator.QueryRow(ctx, `select id from rebase.jobs where finished_at is null and fence > 0 order by random() limit 1`).Scan(&id)
	if err == nil {
		err = rebase.New(l.operator, nil).Restart(ctx, id, time.Duration(r.IntN(2))*200*time.Millisecond)
	}
	return "Restart", err
}
