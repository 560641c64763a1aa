-- Children, results, checkpoints and progress. Few jobs have them, so they are in a table of their own: other jobs pay
-- nothing, and a checkpoint does not write the job's row again.
--
-- A parent that waits for its children is parked. Only a pass calls the functions of this file, except that
-- rebase.wake_waiters also calls rebase.waiters; see passes.sql.

create table rebase.details (
  id       bigint primary key, -- of the job
  parent   bigint,             -- the job that waits for this one and others
  ended    boolean not null default false, -- for a child: it has ended
  waits    boolean not null default false, -- for a parent: it is due when all its children have ended
  result   jsonb,
  saved    jsonb,
  progress jsonb,
  started  boolean,            -- null except for a child of Workflow.Start; see children.sql
  stopped_at timestamptz,      -- of the latest run that has stopped; see path.sql
  stopped_unchecked boolean    -- true if that run did not check the job's path
) with (fillfactor = 70, autovacuum_vacuum_scale_factor = 0.02, autovacuum_vacuum_threshold = 1000, autovacuum_vacuum_cost_delay = 1);

create index details_parent on rebase.details (parent, id) where parent is not null;
-- One probe shows whether a parent has children that have not ended.
create index details_open on rebase.details (parent, id) where parent is not null and not ended;
-- The same for the children of Workflow.Start, which can be few among a million others.
create index details_started on rebase.details (parent, id) where started and not ended;
create index details_stopped on rebase.details (stopped_at) where stopped_at is not null;

-- Copies the status of the jobs into their details, and deletes the details of deleted jobs and the checkpoints of
-- those that have succeeded. It returns the jobs whose details are locked. It reads the status again under the lock,
-- which rebase.reopen also takes.
create or replace function rebase.copy_status(ids bigint[]) returns bigint[]
  language plpgsql
as $$
declare
  kept bigint[]; deleted bigint[]; locked bigint[];
begin
  with stale as materialized (
    select i.id, j.status, (select true from rebase.details p where p.id = i.id for update skip locked) as held
    from unnest(ids) i (id)
    cross join lateral (select p.parent, p.ended, p.saved from rebase.details p where p.id = i.id limit 1) d
    left join lateral (select p.status, p.finished_at from rebase.jobs p where p.id = i.id limit 1) j on true
    where j.status is null
    or d.parent is not null and d.ended <> (j.finished_at is not null)
    or d.saved is not null and j.status = 'succeeded'
  )
  select array_agg(s.id) filter (where s.held and s.status is not null), array_agg(s.id) filter (where s.held and s.status is null),
    array_agg(s.id) filter (where s.held is null)
  from stale s into kept, deleted, locked;

  update rebase.details d
  set (ended, saved) = (
    select j.status is null or j.finished_at is not null, case when j.status <> 'succeeded' then d.saved end
    from (select) one
    left join lateral (select p.status, p.finished_at from rebase.jobs p where p.id = d.id limit 1) j on true)
  where d.id = any(kept);

  delete from rebase.details d where d.id = any(deleted);
  return locked;
end
$$;
revoke all on function rebase.copy_status from public;

-- Returns the parents of the jobs, and those of the jobs that are waiting parents themselves.
create or replace function rebase.waiters(ids bigint[]) returns bigint[]
  language plpgsql stable
as $$
begin
  return array(
    select distinct w.id
    from unnest(ids) i (id)
    cross join lateral (select p.parent, p.waits from rebase.details p where p.id = i.id limit 1) d
    cross join lateral (values (d.parent), (case when d.waits then i.id end)) w (id)
    where w.id is not null);
end
$$;
revoke all on function rebase.waiters from public;
