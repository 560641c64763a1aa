package claimsql

// A claim takes an expired job like any other; expired.go in package claimer has the reason.

// living counts those of the jobs that have not expired. Only they take tokens. The worker judges by the same
// time, which is the updated_at of the row.
func living(jobs string) string {
	return `count(*) filter (where (` + jobs + `.expires_at <= now()) is not true)`
}

// ExpireHeads cancels the expired jobs among the first due jobs of the @lanes, and returns their number. @tasks has the
// task of each lane. It reads about 500 jobs, and relies on jobs_unfinished.
var ExpireHeads = &Query{order: "tasks lanes floor_ats floor_ids notify", text: func(f form) string {
	return `
select rebase.expire(array(
  select h.id
  from rows from (unnest(@tasks::text[]), unnest(@lanes::text[]), unnest(@floor_ats::timestamptz[]), unnest(@floor_ids::bigint[]))
    as l (task, lane, floor_at, floor_id)
  cross join lateral (
    select p.id, p.expires_at
    from rebase.jobs p
    where ` + f.due(inUnfinished, `l.task`) + `
    order by p.run_at, p.id
    limit 1 + 500 / greatest(cardinality(@lanes::text[]), 1)
  ) h
  where h.expires_at <= statement_timestamp()), @notify::int)`
}}
