package schema

import "strconv"

// The jobs of a batch share a slot, but their rows do not name the batch. A worker forms its batches from each claim as
// soon as the reply arrives, so the claim's token and the job's attempt determine them. Small batches are therefore
// counted correctly, which a division of all running jobs by the size would not do.

// HasBatches is the condition that the worker w has a task with batches.
const HasBatches = `w.limits @? '$.*.batch'`

// BatchSize is the BatchOptions.Size of a task in the worker w, or null.
func BatchSize(task string) string { return `(w.limits -> ` + task + ` ->> 'batch')::int` }

// BatchInterval is the BatchOptions.Interval of a task in the worker w, in seconds, or null.
func BatchInterval(task string) string { return `(w.limits -> ` + task + ` ->> 'interval')::float8` }

// PortionSeconds is the longest time for which a task with batches saves tokens. Without this limit, the rest of a daily
// quota would wait for hours.
const PortionSeconds = 10

// Portion is the number of tokens that a claim of batches takes together: those of a full batch, if the bucket can hold
// them, and if they arrive soon enough.
func Portion(size, capacity, rate string) string {
	return `greatest(least(` + size + `, ` + capacity + `, floor(` + strconv.Itoa(PortionSeconds) + ` * ` + rate + ` + 0.001)), 1)`
}

// batchOfJob is the maximum number of jobs in the batch of the job x, or null if the worker w runs it with Handle. It
// repeats dispatch.Task.sizeFor. "fits" is the number of the task's recent jobs that a batch has bytes for. No row shows
// that the batches of retries have grown again, so during a recovery these count as too many slots.
var batchOfJob = `least((w.limits -> x.task ->> 'fits')::int, round(power(` + BatchSize("x.task") + `, case
      when x.attempts <= 1 then 1
      else greatest(least(x.max_attempts, 5) - x.attempts, 0) / greatest(least(x.max_attempts, 5) - 1, 1)::float8 end))::int)`

// HeldInSlots is a relation with the running jobs of those claims k that satisfy a condition. Its columns are worker, task,
// lane, started_at, batched and leads. A job leads if it is the first of its batch, or is not batched. So the number
// of leading jobs is that of the slots.
func HeldInSlots(where string) string {
	return `(
  select k.worker, x.task, x.lane, x.started_at, b.size is not null as batched,
    coalesce((row_number() over (partition by k.token, x.task, b.size, b.lane) - 1) % b.size = 0, true) as leads
  from ` + Held + `
  left join rebase.workers w on w.id = k.worker and ` + HasBatches + `
  cross join lateral (select ` + batchOfJob + `, case when w.limits -> x.task ? 'by_lane' then x.lane end) b (size, lane)
  where ` + where + `
)`
}
