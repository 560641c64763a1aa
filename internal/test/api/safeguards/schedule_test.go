package safeguards

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
)

// Guarantee 12. Only the record of a slot prevents a second job after the clock or the schedule was set back.
func TestAFiredSlotIsRememberedForSevenDays(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	r.Exec(`insert into rebase.schedule_slots (schedule_id, slot, fired_at)
		values ('recent', now(), now() - interval '6 days 22 hours'), ('old', now(), now() - interval '8 days')`)
	r.Fired()
	require.Equal(t, []string{"recent"}, harness.List[string](r, `select schedule_id from rebase.schedule_slots`))
}

// Guarantee 12. Each write is computed from a row that another session changes before the write is sent.
func TestAWriteFromAnOlderRowDoesNotUndoAChangeOfItsSchedule(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	ctx := t.Context()
	r.Claimed(r.Enqueue("other", nil)) // job 1
	traced, tracer := withInterludes(r)
	fire := func() error {
		_, err := traced.Worker(nil).RunOnce(ctx)
		return err
	}
	resume := func() error { return traced.Q.ResumeSchedule(ctx, "s") }
	const (
		due      = `next_slot = date_trunc('hour', now(), 'UTC'), next_run_at = date_trunc('hour', now(), 'UTC')`
		edit     = `cron = '7 0 1 1 *', next_slot = '2999-01-01 00:07Z', next_run_at = '2999-01-01 00:07Z', ahead = '1000 years', version = version + 1`
		isEdited = `extract(minute from next_slot at time zone 'UTC') = 7`
	)
	for _, c := range []struct {
		harm   string
		state  string // assignments that cause the write
		do     func() error
		write  string // a text of the statement
		change string // the assignments of the other session
		holds  string
	}{
		{"a schedule that was paused with SQL has fired", due, fire, "), slot as (", `paused = true`, `last_slot is null`},
		{"a slot overlaps a running job", due + `, no_overlap = true`, fire, "), moved as (", `last_job = 1`, `last_slot is null`},
		{"an edited schedule fires by its old expression", due, fire, "), made as (", `cron = '7 0 1 1 *', version = version + 1`, `last_slot is null or ` + isEdited},
		{"a corrected schedule is marked as broken", due + `, cron = 'bad'`, fire, "set error = $2", edit, `error is null`},
		{"an edited schedule has a slot of its old expression", `next_run_at = now() + interval '1 year'`, fire, "set next_slot = $2", edit, isEdited},
		{"a newer error is lost", `error = 'old'`, fire, "set error = null", `error = 'new', version = version + 1`, `error = 'new'`},
		{"a resumed schedule has a slot of its old expression", `paused = true`, resume, "set paused = false", edit, isEdited + ` and not paused`},
	} {
		t.Run(c.write, func(t *testing.T) {
			r := harness.NewRigOn(t, r.Pool)
			harness.AvoidClockBoundary()
			r.Exec(`delete from rebase.schedules; delete from rebase.schedule_slots`)
			require.NoError(t, r.Q.SetSchedule(ctx, rebase.Schedule{ID: "s", Cron: "0 * * * *", Task: "t"}))
			r.Exec(`update rebase.schedules set ` + c.state)
			changed := make(chan error, 1)
			tracer.Store(&interlude{text: c.write, before: func() {
				_, err := r.Pool.Exec(ctx, `update rebase.schedules set `+c.change)
				changed <- err
			}})
			require.NoError(t, c.do())
			require.Len(t, changed, 1, "the write was not sent")
			require.NoError(t, <-changed)
			require.True(t, harness.Ask[bool](r, `select (`+c.holds+`) is true from rebase.schedules`), c.harm)
		})
	}
}
