package claimsql

import "github.com/rebasejobs/rebase/internal/schema"

// A claim locks rows, writes a random token into them, and inserts the token and the ids into rebase.claims. The claims
// differ in how they choose the rows. Their parameters $1 to $4 are the token, the worker, the lease, and whether the
// jobs start immediately.
//
// The lock is FOR NO KEY UPDATE, which is what the update needs. FOR UPDATE would skip a job while a transaction is
// open that has inserted a row with a foreign key to it.

// take returns the common table expression c, which claims the rows whose ctids a query returns.
//
// The form is `ctid = any(array(subquery))`, because PostgreSQL runs that subquery once. With `id in (select … limit n
// … skip locked)`, it may run the subquery more than once and claim more than n jobs. A claim changes no indexed
// column, so it is a HOT update.
func (f form) take(tasksAndLanes, ctids string) string {
	chosen := when(f.only > 0, `j.id = any(`+f.only.String()+`::bigint[]) and `) + `j.ctid = any(array(` + ctids + `))`
	if f.List { // $1 to $4 must occur, because PostgreSQL derives their types from their use
		return `c as (
  select j.id, j.task
  from rebase.jobs j
  where ($1::bigint, $2::text, $3::interval, $4::boolean) is not null and ` + chosen + `
)`
	}
	return `c as (
  update rebase.jobs j
  set status = 'running', fence = $1::bigint, attempts = least(j.attempts, 2147483646) + 1, runs = least(j.runs, 2147483646) + 1,
    locked_by = $2::text, locked_until = ` + f.now() + ` + $3::interval, started_at = case when $4::boolean then ` + f.now() + ` end,
    updated_at = ` + f.now() + f.setMaxAttempts() + `
  where ` + chosen + `
  returning ` + schema.ClaimColumns + when(f.Details, parentColumn+f.conditionsColumn()) + `
), ledger as (
  insert into rebase.claims (token, locked_until, lease, worker, ids` + when(f.Floors, `, tasks, lanes`) + `)
  select $1::bigint, ` + f.now() + ` + $3::interval, $3::interval, $2::text, array_agg(c.id)` + when(f.Floors, `, `+tasksAndLanes) + `
  from c
  having count(*) > 0
)`
}

// The columns tasks and lanes of rebase.claims, by which counted claims skip a row. They may name more than the claim
// has taken.
const (
	// ofCounted is for counted claims. It lists the lane of each job, because DISTINCT would sort the jobs.
	ofCounted = `array[$5::text], array_agg(c.lane)`
	// ofSkim is for Skim, which takes few jobs.
	ofSkim = `array_agg(c.task), null`
	// ofOne is for ClaimOne.
	ofOne = `array[$5::text], null`
	// ofPlain is for Claim, which sorts its jobs only to keep a long list of tasks out of the row. Its lanes rarely
	// have limits.
	ofPlain = `case when cardinality($9::text[]) < 10 then $9::text[] else (select array_agg(distinct x.task) from c x) end, null`
)

// parentColumn is the parent of a job that has details, or 0.
const parentColumn = `,
    case when j.detailed then coalesce((select d.parent from rebase.details d where d.id = j.id), 0) end as parent`

// conditionsColumn follows parentColumn.
func (f form) conditionsColumn() string {
	if !f.Conditions {
		return `, null::jsonb as conditions`
	}
	return `, case when j.detailed then ` + schema.ConditionsOf(`j.id`) + ` end as conditions`
}

// setMaxAttempts overrides the default, unless the caller has chosen it.
func (f form) setMaxAttempts() string {
	return when(f.maxAttempts > 0, `,
    max_attempts = case
      when j.max_attempts = 3 and j.slot_zone is distinct from `+schema.ChosenAttemptsSQL+`
      and j.meta ->> '`+schema.ChosenAttemptsKey+`' is distinct from j.task then coalesce((
        select m.n
        from unnest(`+f.maxAttempts.String()+`::text[], `+(f.maxAttempts+1).String()+`::int[]) m (task, n)
        where m.task = j.task), 3)
      else j.max_attempts
    end`)
}

// Claim claims at most $8 jobs from the lanes $5 in that order, each from its floor ($6, $7). The lanes from $10 to $11
// belong to the task $9, which gets at most $12 jobs, and at most $13 of each lane. It relies on jobs_unfinished. The
// conditions on tasks and lanes are inside the subqueries. Otherwise these would lock rows in vain.
var Claim = &Query{claims: true, text: func(f form) string {
	return `with ` + f.take(ofPlain, `
    select x.ctid
    from rows from (unnest($9::text[]), unnest($10::int[]), unnest($11::int[]), unnest($12::int[]), unnest($13::int[]))
      as t (task, first, last, want, share)
    cross join lateral (
      select y.ctid
      from rows from (unnest(($5::text[])[t.first:t.last]), unnest(($6::timestamptz[])[t.first:t.last]), unnest(($7::bigint[])[t.first:t.last]))
        as l (lane, floor_at, floor_id)
      cross join lateral (
        select p.ctid
        from rebase.jobs p
        where `+f.due(inUnfinished, `t.task`)+`
        and (l.lane = '' or `+f.unlimited(`t.task`, `l.lane`)+`)
        order by p.run_at, p.id
        limit t.share
        for no key update skip locked
      ) y
      where `+unpaused(`t.task`)+` and `+f.unlimited(`t.task`, wholeTask)+`
      limit t.want
    ) x
    limit $8::int`) + `
select * from c`
}}

// ClaimOne claims the next due job of task $5 or, if $6 is not 0, the job with this id, even if it is not due. It
// relies on jobs_unfinished and jobs_reaped, or on the primary key.
var ClaimOne = &Query{claims: true, inTest: true, text: func(f form) string {
	return `with ` + f.take(ofOne, `
    select p.ctid
    from rebase.jobs p
    where p.finished_at is null and `+f.pending()+`
    and p.task = $5::text
    and case when $6::bigint = 0 then p.run_at <= `+f.now()+` else p.id = $6::bigint end
    and `+unpaused(`p.task`)+`
    order by p.run_at, p.id
    limit 1
    for no key update skip locked`) + `
select * from c`
}}
