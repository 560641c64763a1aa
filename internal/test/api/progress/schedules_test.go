package progress

// A schedule with a slot in every second. It catches up, so a machine that stalls loses no slot. A worker that does not plan the
// next slot breaks the rule nevertheless, because the queue is not at rest while a slot is due.

import (
	"cmp"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
)

// The jobs of tickTask do not wait at the gate, and operations ignore them.
const tickTask = "tick"

var tick = rebase.Schedule{ID: "tick", Every: time.Second, Task: tickTask, Payload: 0, CatchUp: rebase.CatchUpAll(1000)}

type scheduleModel struct {
	inCode bool
	row    *scheduleRow // nil until the schedule exists
	wanted int          // jobs for which the step waits
	pauses int
}

type scheduleRow struct {
	Next               time.Time
	Paused             bool
	Missed, Jobs, Gaps int
}

const scheduleSQL = `
select s.next_run_at, s.paused, s.missed, j.jobs, j.gaps
from rebase.schedules s, (
  select count(*) as jobs, count(*) filter (where gap <> interval '1 second') as gaps
  from (select slot - lag(slot) over (order by slot) as gap from rebase.jobs where idempotency_key is not null and slot is not null) g
) j`

func schedules() feature {
	m := &scheduleModel{}
	return feature{
		setup: func(w *world) { m.inCode = w.chance(50) },
		declare: func(_ *world, k *rebase.Worker) {
			k.Register(tickTask, harness.Succeed, nil)
			if m.inCode {
				k.Schedule(tick)
			}
		},
		operations: []operation{
			{2, m.awaitSlot},
			{1, func(w *world) {
				m.activate(w)
				m.pauses++
				w.step("PauseSchedule", func() error { return w.scheduler.PauseSchedule(w.ctx, tick.ID) })
			}},
			{1, func(w *world) {
				m.activate(w)
				w.step("FireSchedule", func() error { return w.scheduler.FireSchedule(w.ctx, tick.ID) })
			}},
		},
		observe: func(_ *view, b *pgx.Batch) {
			collect(b, scheduleSQL, func(rows []*scheduleRow) { m.row = cmp.Or(rows...) })
		},
		awaits: m.awaits,
		check: func(w *world, _, after *view) {
			if m.row != nil && (m.row.Missed > 0 || m.row.Gaps > m.pauses) {
				w.fail(after, "after %d pauses, the schedule has missed slots: %+v", m.pauses, *m.row)
			}
		},
	}
}

func (m *scheduleModel) activate(w *world) {
	switch {
	case m.row == nil:
		w.step("SetSchedule", func() error { return w.scheduler.SetSchedule(w.ctx, tick) })
	case m.row.Paused:
		w.step("ResumeSchedule", func() error { return w.scheduler.ResumeSchedule(w.ctx, tick.ID) })
	}
}

func (m *scheduleModel) awaitSlot(w *world) {
	m.activate(w)
	m.wanted = m.row.Jobs + 1
	w.step("the next slot comes", func() error { return nil })
}

func (m *scheduleModel) awaits(w *world, v *view) string {
	switch {
	case m.row == nil && m.inCode:
		return "the declared schedule is not written"
	case m.row == nil || m.row.Paused || len(w.workers) == 0:
		return ""
	case m.row.Next.Before(v.now) || m.row.Jobs < m.wanted:
		return fmt.Sprintf("the slot of %s does not fire", m.row.Next.Format(time.TimeOnly))
	}
	return ""
}
