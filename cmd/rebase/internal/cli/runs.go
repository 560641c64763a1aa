package cli

import (
	"cmp"
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/cmd/rebase/internal/database"
	"github.com/rebasejobs/rebase/cmd/rebase/internal/input"
	"github.com/rebasejobs/rebase/cmd/rebase/internal/terminal"
	"github.com/rebasejobs/rebase/internal/bridge"
	"github.com/rebasejobs/rebase/internal/display/selection"
	"github.com/rebasejobs/rebase/internal/store/listing"
)

// The command schedules runs lists the jobs of a schedule.

const runsLong = `Lists the latest jobs of a schedule with their outcomes, the newest first. It leaves out jobs that
retention has deleted, and those of RunOnStart and of 'schedules fire' without --slot.

No index contains these jobs, so the command reads the history until it has found enough of them.`

func (a *app) runsCommand() *cobra.Command {
	limit := 0
	cmd := &cobra.Command{
		Use: "runs ID", Short: "List the latest jobs of a schedule", Long: runsLong, Args: input.Takes(1, 1), ValidArgsFunction: a.scheduleIDs,
		PreRunE: func(*cobra.Command, []string) error {
			if limit < 0 {
				return input.Invalid("--limit", fmt.Sprint(limit), "must not be below zero")
			}
			return nil
		},
		RunE: a.with(func(ctx context.Context, d *database.DB, args []string) error { return a.runs(ctx, d, args[0], limit) }),
	}
	cmd.Flags().IntVar(&limit, "limit", 10, "maximum number of runs; 0 for all")
	return cmd
}

func (a *app) runs(ctx context.Context, d *database.DB, id string, limit int) error {
	schedule, err := scheduleOf(ctx, d, id)
	if err != nil {
		return err
	}
	now, err := d.Now(ctx)
	if err != nil {
		return err
	}
	s := &database.Search{DB: d, Filter: rebase.Filter{Task: schedule.Task, Newest: true}, Statuses: []string{""}, Waits: terminal.Waits{},
		Skip: func(j *rebase.Job) bool { return j.IdempotencyKey != selection.SlotKey(id, j.Slot) }}
	s.KeyPrefix = id + "@"
	if a.JSON {
		s.Payloads = listing.WholePayloads
	}
	t := a.RunTable(terminal.Listing{Now: now, Waits: s.Waits})
	n := 0
	err = s.Each(ctx, limit, func(j *rebase.Job) error {
		n++
		return t.Run(j)
	})
	t.Flush()
	switch {
	case database.TooLong(err) && s.Last != nil:
		fmt.Fprintf(a.Err, "note: the search reached job %d, enqueued %s\n", s.Last.ID, terminal.Since(now, s.Last.CreatedAt))
	case err == nil && n == 0 && !a.JSON:
		fmt.Fprintln(a.Err, "no runs")
	}
	return err
}

func scheduleOf(ctx context.Context, d *database.DB, id string) (*rebase.ScheduleState, error) {
	ctx, cancel := d.Limit(ctx)
	defer cancel()
	list, err := bridge.Schedules(ctx, d.Queue, id, 1)
	if err != nil {
		return nil, cmp.Or(context.Cause(ctx), err)
	}
	if found := list.([]*rebase.ScheduleState); len(found) == 1 && found[0].ID == id {
		return found[0], nil
	}
	return nil, noSchedule(rebase.ErrNotFound, "runs", id)
}
