-- How much work there is for workers. Autoscalers call this; see docs/operations/autoscaling.md.

-- Returns the tasks that all their live workers run in batches, with the number of jobs that fit into a slot. An
-- autoscaler may not read rebase.workers, so the function has the privileges of its owner.
create or replace function rebase.batch_sizes() returns table (task text, size integer)
  language sql stable security definer
  set search_path = pg_catalog, pg_temp
  set jit = off
as $$
  select n.task, min(s.size)
  from rebase.workers w, unnest(w.tasks) n (task),
    coalesce((w.limits -> n.task ->> 'fits')::int, (w.limits -> n.task ->> 'batch')::int, 1) s (size)
  where w.seen_at > now() - least(w.lease, interval '90 seconds')
  and exists (select from rebase.workers p where p.limits @? '$.*.batch')
  group by n.task
  having min(s.size) > 1;
$$;
grant execute on function rebase.batch_sizes to public;

-- Returns the tasks that a live worker runs with ByLane. It has the privileges of its owner, like rebase.batch_sizes.
create or replace function rebase.batches_by_lane() returns setof text
  language sql stable security definer
  set search_path = pg_catalog, pg_temp
  set jit = off
as $$
  select distinct n.task
  from rebase.workers w, unnest(w.tasks) n (task)
  where w.seen_at > now() - least(w.lease, interval '90 seconds') and w.limits -> n.task ? 'by_lane';
$$;
grant execute on function rebase.batches_by_lane to public;

-- Returns the number of slots that the due and running jobs need, up to 1,000, and at least 1 if any other work needs a
-- worker. It relies on jobs_unfinished and jobs_due. It has the privileges of its caller, and reads no payload.
create or replace function rebase.demand() returns integer
  language sql stable
  set search_path = pg_catalog, pg_temp
  set enable_seqscan = off set jit = off
as $$
  with recursive closed (task, lane) as materialized ( -- the empty lane is the whole task
    select task, '' from rebase.paused
    union all
    select task, lane from rebase.limits where paused or held_until > now()
  ), tasks (task) as (
    (select task from rebase.jobs where finished_at is null and crashes = 0 order by task limit 1)
    union all
    select (select task from rebase.jobs where finished_at is null and crashes = 0 and task > t.task order by task limit 1)
    from tasks t where t.task is not null
  ), open (task, lanes) as materialized ( -- with the lanes of its first 1,000 due jobs
    select t.task, array(
      select lane from rebase.jobs
      where finished_at is null and octet_length(lane) > 0 and task = t.task and run_at <= now()
      order by run_at limit 1000)
    from tasks t where (t.task, '') not in (table closed)
  ), searched (task, lane) as ( -- all lanes of a task, if the backlog of a closed lane may hide the due ones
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
  ), batched (task, size, by_lane) as materialized (
    select task collate "C", size, task in (select rebase.batches_by_lane()) from rebase.batch_sizes() where (task, '') not in (table closed)
  ), in_lanes (task) as not materialized (
    select l.task from lanes l, lateral (
      select from rebase.jobs
      where finished_at is null and crashes = 0 and task = l.task and lane = l.lane and run_at <= now()
      order by run_at limit 1000) j
    where (l.task, l.lane) not in (table closed)
  ), due as (
    select from in_lanes where task not in (select task from batched)
    union all
    select from rebase.jobs -- jobs that have crashed their workers
    where finished_at is null and crashes <> 0 and run_at <= now()
    and (task, '') not in (table closed) and (task, lane) not in (table closed)
    limit 1000
  ), batches (slots) as ( -- the lanes of 1,000 jobs would show too few
    select ceil(count(*) / b.size::float8)
    from batched b, lateral (
      (select lane from rebase.jobs
      where finished_at is null and crashes = 0 and task = b.task and lane = '' and run_at <= now()
      order by run_at limit 50000)
      union all
      (select lane from rebase.jobs
      where finished_at is null and octet_length(lane) > 0 and task = b.task and run_at <= now()
      order by run_at limit 50000)
      limit least(1000 * b.size, 50000)) j
    where (b.task, j.lane) not in (table closed)
    group by b.task, b.size, case when b.by_lane then j.lane end
  )
  select greatest(least((select count(*) from due) + (select coalesce(sum(slots), 0) from batches), 1000), (
    exists (select from in_lanes where task in (select task from batched)) -- the backlog of a closed lane can hide them
    or exists (select from rebase.claims)
    or exists (select from rebase.nudges)
    or exists (select from rebase.replacements)
    or exists (select from rebase.schedules where not paused and error is null and next_run_at <= now()))::int)::int;
$$;
grant execute on function rebase.demand to public;
