-- +goose Up
-- Waiting jobs can be repaired, and can follow any outcome. Steps can fail for good, and cancellations are published. The files in
-- schema/ explain these definitions.

-- These weaker locks first wait for a vacuum, and block no job.
do $$ begin lock table rebase.jobs, rebase.conditions in share update exclusive mode; end $$;

-- This locks rebase.jobs until the commit, also against readers. Writers lock that table before the others, so it comes first. A weaker lock
-- that is raised later could deadlock with a transaction that reads a job and then enqueues one.
alter trigger rebase_changed on rebase.jobs rename to z_rebase_changed;
alter trigger rebase_unparked on rebase.jobs rename to z_rebase_unparked;

alter table rebase.conditions add column any_outcome boolean not null default false;

-- The files in schema/ explain these definitions.

-- +goose StatementBegin
create or replace function rebase.notify_mode() returns integer
  language sql stable
begin atomic
  select case current_setting('rebase.notify', true) when '2' then 2 when '1' then 1 else 0 end;
end;
-- +goose StatementEnd
revoke all on function rebase.notify_mode from public;

-- +goose StatementBegin
create or replace function rebase.changed() returns trigger
  language plpgsql security definer
  set search_path = pg_catalog, pg_temp
  set enable_seqscan = off set jit = off set plan_cache_mode = force_generic_plan
as $$
begin
  if tg_op = 'TRUNCATE' then
    -- The ids may begin again. These tables cannot be truncated here if the statement also names them.
    delete from rebase.conditions;
    delete from rebase.dependencies;
    delete from rebase.steps;
    insert into rebase.nudges (job) select d.id from rebase.details d;
    return null;
  end if;
  insert into rebase.nudges (job) values (old.id);
  if tg_op = 'DELETE' then
    -- The details stay until the pass, because Retention.Archive still reads them. The parent is unknown after that.
    with marked as (
      update rebase.details d set ended = true where d.id = old.id and not d.ended returning d.parent
    )
    insert into rebase.nudges (job) select marked.parent from marked where marked.parent is not null;
  elsif new.finished_at is null then -- a retry
    perform rebase.reopen(new.id, old.status = 'succeeded', new.run_at = '9999-12-31 00:00Z');
  elsif new.fence < 0 and new.fence = -old.fence then
    -- An attempt has ended its job, and its worker runs the pass. So CompleteTx does not notify, and its transaction can be prepared. The
    -- exception is a job that got a dependent job while it was running.
    perform rebase.wake((select j.task from rebase.jobs j where j.id = e.job), 0)
    from (select p.job, p.wakes from rebase.dependencies p where p.awaited = old.id and p.outcome is null limit 20) e
    where e.wakes;
    return null;
  end if;
  perform rebase.wake_waiters(old.id);
  if old.finished_at is null or old.dead then
    -- A job can begin to wait for this one before the commit, and this transaction cannot see it. Any worker's poll finds the nudge.
    perform rebase.wake(old.task, rebase.notify_mode());
  end if;
  return null;
end
$$;
-- +goose StatementEnd
revoke all on function rebase.changed from public;

-- +goose StatementBegin
create or replace function rebase.wake_waiters(job bigint) returns void
  language plpgsql
as $$
declare
  mode constant integer := rebase.notify_mode();
begin
  if mode <> 2 then
    perform rebase.wake(j.task, mode)
    from (
      select unnest(rebase.waiters(array[job]))
      union all
      select n.id
      from (select p.sequence, p.place from rebase.conditions p where p.id = job limit 1) c
      cross join lateral (select p.id from rebase.conditions p where p.sequence = c.sequence and p.place > c.place order by p.place limit 1) n
      union all
      (select p.job from rebase.dependencies p where p.awaited = wake_waiters.job and p.outcome is null limit 20)
    ) w (id)
    cross join lateral (select p.task from rebase.jobs p where p.id = w.id limit 1) j;
  end if;
end
$$;
-- +goose StatementEnd
revoke all on function rebase.wake_waiters from public;

-- +goose StatementBegin
create or replace function rebase.forget_steps(job bigint, names text[], out missing text, out waited boolean)
  language plpgsql strict security definer
  set search_path = pg_catalog, pg_temp
  set enable_seqscan = off set jit = off set row_security = off
as $$
declare
  its_run_at timestamptz;
begin
  perform rebase.require_operator();
  -- An attempt writes steps under this lock, and reads them only once.
  select j.run_at from rebase.jobs j where j.id = job and j.status in ('pending', 'failed') for no key update into its_run_at;
  if not found then
    return;
  end if;
  select n.name
  from unnest(names) n (name)
  where n.name collate "C" not in (select e.name from rebase.steps e where e.job = forget_steps.job and e.kind <> 'signal')
  limit 1 into missing;
  if missing is not null then
    return;
  end if;
  delete from rebase.steps e where e.job = forget_steps.job and e.kind <> 'signal' and e.name = any(names);
  update rebase.conditions c set awaits = null where c.id = job and c.awaits = any(names) and c.due = its_run_at;
  waited := found;
end
$$;
-- +goose StatementEnd
grant execute on function rebase.forget_steps to public;

-- A trigger locks its table until the commit, so triggers come last. This weaker lock first waits for a vacuum, and blocks no job.
do $$ begin lock table rebase.jobs in share update exclusive mode; end $$;
create or replace trigger z_rebase_changed after update of finished_at, dead on rebase.jobs
  for each row when (new.detailed and ((new.finished_at is null) <> (old.finished_at is null) or new.dead <> old.dead and new.finished_at is not null))
  execute function rebase.changed();

insert into rebase.migrations (version, min_reader) values (23, 1);
