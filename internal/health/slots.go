package health

import (
	"fmt"
	"slices"
	"time"

	"github.com/rebasejobs/rebase/internal/display/format"
	"github.com/rebasejobs/rebase/internal/schema"
)

// If no slot is free, a finding names the task that holds the slots. If its jobs hang or fail, they have a finding of
// their own, which comes first.

// A holder is the task that has the most jobs in the slots that a task waits for. It is zero if they hold none.
type holder struct {
	Task      string
	Group     string    // the ConcurrencyGroup of both tasks, if it is full
	Jobs, All int       // its jobs, and those of all tasks
	Started   time.Time // the median of the starts
}

// holderSQL reads at most 500 held jobs of the workers of the task $1, by the ids in rebase.claims. If the task or its
// group is at its own limit in a worker, the other jobs of that worker do not count. A job that has left its slot counts
// only against its own task's limit.
var holderSQL = `
select h.task, coalesce(min(h.group_name) filter (where h.at_limit), ''), count(*)::int, (sum(count(*)) over ())::int,
  coalesce(percentile_disc(0.5) within group (order by h.started_at), now())
from (
  select j.*, count(*) filter (where j.shares) over (partition by j.worker) >= j.slots as at_limit
  from (
    select k.worker, w.slots, w.group_name, x.task = any(w.sharing) as shares, x.task, x.started_at
    from ` + schema.Held + `
    join (
      select w.id, w.limits, ` + schema.Slots("$1::text") + ` as slots, ` + schema.Group("$1::text") + ` as group_name, ` + schema.SharingSlots("$1::text") + ` as sharing
      from rebase.workers w
      where ` + schema.Serving("$1::text") + `
      offset 0
    ) w on w.id = k.worker
    where not ` + schema.Slotless + ` or x.task = $1 and w.limits -> x.task -> 'spare' is null
    limit 500
  ) j
) h
where h.shares or not h.at_limit
group by h.task
order by count(h.started_at) desc, count(*) desc, h.task
limit 1`

func (st *state) holder(task string) holder {
	if list := rows[holder](st, holderSQL, task); len(list) > 0 {
		return list[0]
	}
	return holder{}
}

// unlessSlow begins each advice to add slots. Full slots look the same whether more jobs arrive or each job takes
// longer.
const unlessSlow = "If the running jobs take longer than usual, find out what they wait for, and read the workers' log. Otherwise "

// noSlot names the holder of the slots, and sets the next step.
func (st *state) noSlot(f *Finding, h holder, slots int) {
	f.runbook = busySlotsRunbook
	switch {
	case h.Group != "":
		f.Rest += "No slot of the group “" + h.Group + "” is free."
		f.Next = unlessSlow + "start more workers, or raise the Concurrency of all tasks in this group."
	case h.Task == f.Task && slots < st.allSlots(f.Task):
		f.Rest += "No slot is free."
		f.Next = unlessSlow + "start more workers, or raise the Concurrency in the task's options."
	default:
		f.Rest += "No slot is free."
		f.Next = unlessSlow + "start more workers, or raise their Concurrency."
	}
	if h.Task == "" {
		return
	}
	whose := "Jobs of " + h.Task
	if h.Task == f.Task {
		whose = "Its jobs"
	} else {
		f.Next = unlessSlow + "start more workers, but if " + h.Task + " has a backlog, first limit that task with “" +
			st.reader.Pool.Schema.Command("limit TASK --slots N") + "”."
	}
	if h.Jobs >= min(h.All, slots) { // a slot can be empty for a moment between two jobs
		f.Rest += fmt.Sprintf(" %s have %d of %[2]d.", whose, slots)
	} else {
		f.Rest += fmt.Sprintf(" %s have %d of %d, and other tasks have the rest.", whose, h.Jobs, slots)
	}
	if age := st.At.Sub(h.Started); age >= time.Minute {
		f.Rest += " They have been running for " + format.Age(age) + "."
	}
}

// allSlots returns the slots of a task's workers, whatever the task's own Concurrency is.
func (st *state) allSlots(task string) (slots int) {
	for _, w := range st.Workers {
		if slices.Contains(w.Tasks, task) {
			slots += w.Concurrency
		}
	}
	return slots
}

// noticeable is the wait from which a finding about failures mentions other tasks. They are late only after minutes.
const noticeable = 10 * time.Second

// crowdsOut returns a sentence if the runs of a failing task keep another task waiting, as calls that hang do.
func (st *state) crowdsOut(t TaskStats) string {
	var victim TaskStats
	for _, other := range st.Tasks {
		if other.Task != t.Task && !other.Paused && other.OldestReady > victim.OldestReady {
			victim = other
		}
	}
	if t.Running == 0 || victim.OldestReady < noticeable {
		return ""
	}
	h, slots := st.holder(victim.Task), st.served[victim.Task].slots
	if h.Task != t.Task || h.All < slots {
		return ""
	}
	return fmt.Sprintf(" Its jobs have %d of %d slots, so jobs of %s have waited for %s.", min(h.Jobs, slots), slots, victim.Task, format.Age(victim.OldestReady))
}

// slowedBySQL returns the task whose output delays the jobs of a live worker of the task $1.
var slowedBySQL = `
select w.slowed_by
from rebase.workers w
where w.slowed_by is not null and ` + schema.Serving("$1::text") + `
order by w.id
limit 1`

// slowedBy returns the task whose output delays the jobs of a task, or "".
func (st *state) slowedBy(task string) string {
	if list := rows[struct{ Task string }](st, slowedBySQL, task); len(list) > 0 {
		return list[0].Task
	}
	return ""
}

// blameOutput explains jobs that wait because a worker cannot store the output of the task writer fast enough.
func (f *Finding) blameOutput(writer string) {
	f.Rest += "Jobs of " + writer + " write more output than a worker can store, so that worker starts all jobs slowly."
	f.Next = "More slots make it worse. Let " + writer + " write less, or give it a low Concurrency or a worker of its own."
	f.runbook = busySlotsRunbook
	f.cause = "output " + writer
}
