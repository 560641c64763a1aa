//go:build unix

// The backlog, for -backlog: each task of the first queue has due jobs in a paused lane, and most of its other jobs are
// in other lanes. Workers must find those as promptly as ever, and must not change a job of the backlog.

package main

import (
	"context"
	"fmt"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/faults/torture/faults"
	"github.com/rebasejobs/rebase/internal/test/faults/torture/verdict"
)

const backlogSQL = `
insert into rebase.jobs (task, lane, run_at)
select $1, $2, now() - interval '1 hour' + i * interval '1 ms'
from generate_series(1, $3::int) i`

// fillBacklog must run before the first enqueue. It empties the audit, because the rules expect each job in it to end.
func (r *run) fillBacklog(ctx context.Context) error {
	if r.Backlog == 0 {
		return nil
	}
	queue := rebase.New(r.direct, nil)
	for _, task := range tasks {
		if err := queue.PauseLane(ctx, task, faults.PausedLane); err != nil {
			return err
		}
		if _, err := r.direct.Exec(ctx, backlogSQL, task, faults.PausedLane, r.Backlog); err != nil {
			return err
		}
	}
	_, err := r.direct.Exec(ctx, `truncate torture.audit`)
	return err
}

const untouchedSQL = `
select count(*)
from rebase.jobs j
where j.lane = $1 and not exists (select from torture.audit a where a.id = j.id)`

// checkBacklog adds a violation to the report if a job of the backlog was updated or deleted.
func (r *run) checkBacklog(ctx context.Context, report *verdict.Report) error {
	if r.Backlog == 0 {
		return nil
	}
	var untouched int
	if err := r.direct.QueryRow(ctx, untouchedSQL, faults.PausedLane).Scan(&untouched); err != nil {
		return err
	}
	all := r.Backlog * len(tasks)
	report.Counts["backlog"] = all
	if untouched != all {
		text := fmt.Sprintf("%d of %d jobs in paused lanes were changed", all-untouched, all)
		report.Broken = append(report.Broken, verdict.Violation{Rule: "backlog", Text: text})
	}
	return nil
}

// lane returns the lane of the nth job. Alongside a backlog, three of four jobs have one. There are so many lanes that
// a job's lane is usually empty before the enqueue.
func (e *enqueuers) lane(n int64) string {
	if !e.laned || n%4 == 0 {
		return ""
	}
	return fmt.Sprint("tenant", n%200)
}
