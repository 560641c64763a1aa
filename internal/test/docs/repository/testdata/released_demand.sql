/* The query that earlier releases gave to autoscalers. Users have pasted it, so it must keep working. */
with recursive closed (task, lane) as materialized ( /* the empty lane is the whole task */
  select task, '' from rebase.paused
  union all
  select task, lane from rebase.limits where paused or held_until > now()
), tasks (task) as (
  (select task from rebase.jobs where finished_at is null and crashes = 0 order by task limit 1)
  union all
  select (select task from rebase.jobs where finished_at is null and crashes = 0 and task > t.task order by task limit 1)
  from tasks t where t.task is not null
), open (task, lanes) as materialized ( /* with the lanes of its first 1,000 due jobs */
  select t.task, array(
    select lane from rebase.jobs
    where finished_at is null and octet_length(lane) > 0 and task = t.task and run_at <= now()
    order by run_at limit 1000)
  from tasks t where (t.task, '') not in (table closed)
), searched (task, lane) as ( /* all lanes of a task, if the backlog of a closed lane may hide the due ones */
  select o.task, '' collate "C" from open o
  where cardinality(o.lanes) = 1000 and exists (select from unnest(o.lanes) lane where (o.task, lane) in (table closed))
  union all
  select s.task, (
    select lane from rebase.jobs
    where finished_at is null and crashes = 0 and task = s.task and lane > s.lane
    order by lane limit 1)
  from searched s where s.lane is not null
), lanes (task, lane) as (
  select task, unnest(lanes || ''::text) from open
  union
  select task, lane from searched
), due as (
  select from lanes l, lateral (
    select from rebase.jobs
    where finished_at is null and crashes = 0 and task = l.task and lane = l.lane and run_at <= now()
    order by run_at limit 1000) j
  where (l.task, l.lane) not in (table closed)
  union all
  select from rebase.jobs /* jobs that have crashed their workers */
  where finished_at is null and crashes <> 0 and run_at <= now()
  and (task, '') not in (table closed) and (task, lane) not in (table closed)
  limit 1000
)
select greatest((select count(*) from due), (
  exists (select from rebase.claims)
  or exists (select from rebase.nudges)
  or exists (select from rebase.replacements)
  or exists (select from rebase.schedules where not paused and error is null and next_run_at <= now()))::int);
