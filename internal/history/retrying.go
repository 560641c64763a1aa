package history

// "This job is retrying" has three forms, because their readers ask different questions. None of them counts an edit.
//
//	rule             question                               after RateLimited  after a shutdown        after a stop
//	AwaitsRetry      why is the job not due?                no                 if an attempt was used  yes
//	RetriesItsError  is last_error why it will run again?   no                 if an attempt was used  yes
//	FailedSince      for how long have its runs had errors? counts             as for the run before   does not count

// AwaitsRetry is the SQL condition that a pending job, which awaits no signal and no other job, is in a backoff. job is
// an alias of rebase.jobs, and outcome is that of its LastEntry.
func AwaitsRetry(job, outcome string) string {
	return `case ` + outcome + `
        when '` + string(Tried) + `' then true
        when '` + string(Stopped) + `' then true
        when '` + string(Snoozed) + `' then false
        else ` + job + `.attempts > 0 or ` + job + `.crashes <> 0 or ` + job + `.setbacks > 0
      end`
}

// RetriesItsError is the SQL condition that a pending job has failed, and has neither snoozed nor waited since. A wait
// adds no entry, but has the number of a run. job is an alias of rebase.jobs, and last is its LastEntry.
func RetriesItsError(job, last string) string {
	outcome := last + ` ->> 'outcome'`
	hasFailed := job + `.attempts > 0 or ` + outcome + ` in ('` + string(Tried) + `', '` + string(Setback) + `', '` + string(Stopped) + `')`
	nothingSince := last + ` is null or ` + outcome + ` <> '` + string(Snoozed) + `' and ` + last + ` ->> 'run' = ` + job + `.runs::text`
	return `(` + hasFailed + `) and (` + nothingSince + `)`
}

// FailedSince returns, for the job j whose latest ended run has the number run, how many runs in a row have had an
// error, and when the first of them started. A run that a shutdown has interrupted neither counts nor ends the row, and
// "interrupted" lists the starts of such runs. "uninterrupted" is the start of the latest other run. A wait adds no
// entry to the history, but has a number. A run has an entry for each failed try; "runs" and "ends" describe all
// entries with errors. Users can change the history, so nothing is cast.
func FailedSince(run string) string {
	return `(
  select (count(distinct h.back) filter (where h.failed))::int as failures, coalesce(min(h.started) filter (where h.failed), '') as since,
    coalesce(min(h.back) filter (where h.failed) = min(h.back) filter (where not h.released), false) as latest,
    (array_agg(h.outcome order by h.back, h.outcome desc) filter (where h.failed))[1] as outcome,
    case when bool_or(h.back = 1 and (h.failed or h.released)) then array_agg(coalesce(h.started, '')) filter (where h.released) end as interrupted,
    max(h.started) filter (where not h.released) as uninterrupted,
    array_agg(h.back) filter (where h.failed) as runs, array_agg(coalesce(h.ended, '')) filter (where h.failed) as ends
  from (
    select v.entry -> 'run' as run, v.entry ->> 'started_at' as started, v.entry ->> 'ended_at' as ended, o.outcome,
      dense_rank() over (order by v.entry -> 'run' desc) as back,
      o.outcome = '` + string(Released) + `' as released,
      o.outcome not in ('` + string(Released) + `', '` + string(Stopped) + `') and v.entry ->> 'error' <> '' as failed
    from jsonb_array_elements(case when jsonb_typeof(j.history) = 'array' then j.history end) v (entry)
    cross join lateral (select v.entry ->> 'outcome' as outcome) o
    where o.outcome not in ('` + string(Edited) + `', '` + string(Cancelled) + `') and v.entry -> 'run' <= to_jsonb(` + run + `)
  ) h
  where h.run = to_jsonb(` + run + ` - h.back + 1))`
}
