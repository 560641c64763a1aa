-- Repairs. A nudge is missing if a job was changed while triggers were off, or if the nudge was deleted. A slow walk
-- therefore compares the rows of waiting jobs with the jobs themselves. It inserts the missing nudges, and a pass does
-- the rest; see passes.sql.
--
-- A change commits together with its nudge, and a pass deletes a nudge together with its effects. So in any one
-- snapshot, a row that is behind has a nudge. The walk reports only rows without one, and never finds anything after
-- calls of the library.

-- The position of the walk, which all workers share. It has at most one row.
create table rebase.repairs (
  one        boolean primary key default true,
  after      bigint,              -- the last job that was checked; null between two walks
  checked_at timestamptz not null -- the time of the latest slice
);

-- Returns those of the jobs whose rows are behind although no nudge is waiting, and the fault of each:
--   deleted       the job does not exist
--   foreign       the rows belong to an earlier job with the same id
--   status        its sequence or its parent does not know its status
--   orphan        it is an unfinished child of Workflow.Start, and its parent was cancelled or deleted
--   place         it was retried, but has not returned to its sequence
--   dependencies  some of them have no row
--   outcome       its dependencies do not know the status of their jobs
--   ready         all its conditions hold
-- It is stable, so that all its statements and those of rebase.ready share one snapshot.
create or replace function rebase.faults(ids bigint[]) returns table (job bigint, fault text)
  language plpgsql stable
  set enable_seqscan = off set enable_bitmapscan = off set jit = off set plan_cache_mode = force_generic_plan
as $$
declare
  first constant xid8 := rebase.first_nudge();
  nudged constant bigint[] := array(select n.job from rebase.nudges n where n.made >= first);
  covered constant bigint[] := nudged || rebase.waiters(nudged);
  ready constant bigint[] := rebase.ready(ids);
begin
  return query
  with judged as materialized (
    select i.id, case
      when j.status is null then 'deleted'
      when j.detailed is null and j.run_at <> '9999-12-31 00:00Z' and (c.id is not null or d.id is not null) then 'foreign'
      when c.place is not null and (j.status in ('succeeded', 'cancelled') or c.failed <> (j.status = 'failed')) then 'status'
      when d.parent is not null and d.ended <> (j.finished_at is not null) then 'status'
      when d.started and not d.ended and d.parent not in (select unnest(nudged))
        and (select p.status <> 'cancelled' from rebase.jobs p where p.id = d.parent) is not true then 'orphan'
      when j.status = 'pending' and c.parked and c.sequence is not null and c.place is null then 'place'
      when j.status = 'pending' and c.parked and c.after is not null and i.id <> all(ready) then (
        select case
          when count(*) < cardinality(c.after) then 'dependencies'
          when bool_or(e.outcome is distinct from 'succeeded' and e.awaited not in (select unnest(nudged)) and (
            a.detailed is null or e.outcome in ('cancelled', 'deleted') or e.outcome is distinct from rebase.outcome(e.outcome, a.status))) then 'outcome'
          end
        from (select p.awaited, p.outcome from rebase.dependencies p where p.job = i.id offset 0) e
        left join lateral (select p.status, p.detailed from rebase.jobs p where p.id = e.awaited limit 1) a on true)
      when i.id = any(ready) then 'ready'
      end as fault
    from unnest(ids) i (id)
    left join lateral (select p.status, p.run_at, p.finished_at, p.detailed from rebase.jobs p where p.id = i.id limit 1) j on true
    left join lateral (select p.id, p.place, p.parked, p.failed, p.sequence, p.after from rebase.conditions p where p.id = i.id limit 1) c on true
    left join lateral (select p.id, p.parent, p.ended, p.started from rebase.details p where p.id = i.id limit 1) d on true
    where i.id not in (select unnest(covered))
    and (c.id is not null or d.id is not null or (select true from rebase.steps p where p.job = i.id limit 1))
  )
  select x.id, x.fault from judged x where x.fault is not null;
end
$$;
revoke all on function rebase.faults from public;

-- Returns the jobs of the next slice of the walk, and the id at which the slice ends. That is null if it is the last
-- one.
--
-- It selects the jobs that wait, hold a place or are open children, and the rows whose ids are outside those of the
-- jobs. Each costs one of "most" units, and one more for each dependency. Any other row costs a twentieth. It merges
-- the primary keys.
create or replace function rebase.choose_slice(start bigint, most integer, out ids bigint[], out last bigint)
  language plpgsql stable
  set enable_sort = off
as $$
declare
  oldest constant bigint := coalesce((select j.id from rebase.jobs j order by j.id limit 1), 0);
  newest constant bigint := coalesce((select j.id from rebase.jobs j order by j.id desc limit 1), 0);
  spent integer := 0;
  id bigint; units integer;
begin
  ids := '{}';
  for id, units in
    (select c.id, case when c.parked or c.place is not null or c.awaits is not null then 1 + coalesce(cardinality(c.after), 0) end
      from rebase.conditions c where c.id > start order by c.id)
    union all
    (select d.id, case when d.waits or d.parent is not null and not d.ended then 1 end from rebase.details d where d.id > start order by d.id)
    union all
    (select s.job, null::integer from rebase.steps s where s.job > start and s.job < oldest order by s.job)
    union all
    (select s.job, null::integer from rebase.steps s where s.job > greatest(start, newest) order by s.job)
    order by 1
  loop
    if spent >= 20 * most and id > last then
      return;
    end if;
    last := id;
    spent := spent + 1;
    if (units is not null or id not between oldest and newest) and id is distinct from ids[cardinality(ids)] then
      ids := ids || id;
      spent := spent + 20 * coalesce(units, 1);
    end if;
  end loop;
  last := null;
end
$$;
revoke all on function rebase.choose_slice from public;

-- Repairs one result of rebase.faults, and inserts the nudges for the rest. It leaves a locked job to the next walk.
create or replace function rebase.repair_job(job bigint, fault text) returns void
  language plpgsql
as $$
declare
  name text;
begin
  -- A pass cannot find the parent of a deleted job.
  insert into rebase.nudges (job) select repair_job.job union all select d.parent from rebase.details d where d.id = repair_job.job and d.parent is not null;
  if fault = 'dependencies' then
    perform rebase.insert_dependencies(c) from rebase.conditions c where c.id = job;
  elsif fault = 'place' then
    perform rebase.reopen(j.id, false, j.run_at = '9999-12-31 00:00Z')
    from (select p.id, p.run_at from rebase.jobs p where p.id = job and p.status = 'pending' for no key update skip locked) j;
  elsif fault = 'foreign' and (select j.detailed is null from rebase.jobs j where j.id = job for no key update skip locked) then
    delete from rebase.details d where d.id = job;
    delete from rebase.conditions c where c.id = job returning c.sequence into name;
    insert into rebase.nudges (job) select h.id from rebase.head(name) h;
    delete from rebase.dependencies e where e.job = repair_job.job;
    delete from rebase.steps e where e.job = repair_job.job and e.item is null; -- as in rebase.pass
  end if;
end
$$;
revoke all on function rebase.repair_job from public;

-- Checks and repairs one slice of about "most" jobs, and returns the repaired jobs with their faults. The caller must
-- then run a pass.
--
-- One worker walks at a time. It passes the "next" of its last call as "resume", until that is null. With a null
-- "resume", a caller takes over only if no slice has run for 50 s. The first call of all only starts that time.
create or replace function rebase.repair(resume bigint, most integer, out next bigint, out jobs bigint[], out faults text[])
  language plpgsql security definer
  set search_path = pg_catalog, pg_temp
  set enable_seqscan = off set enable_bitmapscan = off set jit = off set plan_cache_mode = force_generic_plan
as $$
declare
  start bigint; ids bigint[]; first xid8;
begin
  perform rebase.require_operator();
  -- A job that a policy hides from the owner would seem deleted.
  if row_security_active('rebase.jobs') or not pg_try_advisory_xact_lock(7239, 1) then
    return;
  end if;
  select coalesce(r.after, 0) from rebase.repairs r
  where r.after = resume or r.checked_at not between clock_timestamp() - interval '50 s' and clock_timestamp() into start;
  if not found then
    insert into rebase.repairs (checked_at) values (statement_timestamp()) on conflict do nothing;
    return;
  end if;

  -- While the passes are behind, a slice would read all their nudges.
  first := rebase.first_nudge();
  if (select true from rebase.nudges n where n.made >= first order by n.made offset 2 * most limit 1) then
    next := start;
  else
    select s.ids, s.last from rebase.choose_slice(start, most) s into ids, next;
    select array_agg(f.job), array_agg(f.fault) from rebase.faults(ids) f into jobs, faults;
    perform rebase.repair_job(f.job, f.fault) from unnest(jobs, faults) f (job, fault);
  end if;
  update rebase.repairs set after = next, checked_at = statement_timestamp();
end
$$;
grant execute on function rebase.repair to public;
