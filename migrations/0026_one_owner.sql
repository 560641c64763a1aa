-- +goose Up
-- Earlier migrations left their new objects with the role that applied them. If that was not the queue's owner, the owner's functions
-- could not use these objects: after migration 25, jobs with Replace or Debounce did not start.

-- The owner can neither take nor grant a function of a superuser. But it can drop a function in its own schema, and create it again.
-- In the schema of an administrator, it can only let its own function do without the other.
-- +goose StatementBegin
do $$
declare
  caller constant oid := 'rebase.apply_keys'::regproc;
  helper constant oid := 'rebase.restarted_at'::regproc;
  definition text;
begin
  if has_function_privilege((select p.proowner from pg_proc p where p.oid = caller), helper, 'execute') then
    return;
  end if;
  definition := pg_get_functiondef(helper);
  drop function rebase.restarted_at;
  execute definition;
  revoke all on function rebase.restarted_at from public;
exception when insufficient_privilege then
  execute replace(pg_get_functiondef(caller), 'rebase.restarted_at(p.history)',
    $body$(case when p.history -> -1 ->> 'outcome' = 'restarted' then (p.history -> -1 ->> 'ended_at')::timestamptz end)$body$);
end $$;
-- +goose StatementEnd

-- The queue's owner gets the objects of the earlier migrations, if the migrating role can give them away. Administrators give tables
-- to other roles, so the functions and the tables can have different owners: those of the first migration's objects.
-- If the owner of rebase.jobs was given rebase.enqueue, it has the functions with "security definer", and needs their helpers.
-- The same is true of a member of that owner, unless the member may have got the function by migrating.
-- Each upgrade between releases that created a table also created a function that no migration replaces. If the table and that function
-- have different owners, an administrator may have placed the table. Such a table stays, but the queue's functions must be able to use it.
-- +goose StatementBegin
do $$
declare
  function_owner constant regrole := (
    select p.proowner from pg_proc p
    join pg_class j on j.oid = to_regclass('rebase.jobs')
    left join pg_proc wake on wake.oid = to_regproc('rebase.wake')
    where (p.oid = wake.oid or p.oid = to_regproc('rebase.enqueue') and (p.proowner = j.relowner
      or pg_has_role(p.proowner, j.relowner, 'usage') and not pg_has_role(p.proowner, wake.proowner, 'usage')))
    and has_schema_privilege(p.proowner, p.pronamespace, 'usage') and has_table_privilege(p.proowner, j.oid, 'update')
    order by p.oid = wake.oid limit 1);
  table_owner constant regrole := coalesce((
    select min(c.relowner) from pg_class c
    where c.relnamespace = to_regnamespace('rebase') and c.relname in ('jobs', 'claims', 'workers', 'counters', 'paused')
    having min(c.relowner) = max(c.relowner)), function_owner);
  stray record;
begin
  for stray in
    with object as (
      select o.kind, n.name, o.holder, o.heir
      from unnest(array['rebase.activity', 'rebase.advance_sequences', 'rebase.apply_keys', 'rebase.apply_replacements',
        'rebase.await', 'rebase.buckets', 'rebase.cancel', 'rebase.cancel_dependents',
        'rebase.cancel_replacements', 'rebase.changed', 'rebase.check_span', 'rebase.checked',
        'rebase.choose_nudges', 'rebase.choose_slice', 'rebase.choose_waiting', 'rebase.claims_of',
        'rebase.condition_set', 'rebase.conditions', 'rebase.copy_grants', 'rebase.copy_outcomes',
        'rebase.copy_status', 'rebase.debounce', 'rebase.dependencies', 'rebase.details',
        'rebase.drop_replacements', 'rebase.enqueue', 'rebase.enqueue_for', 'rebase.enqueue_many',
        'rebase.enqueue_parked', 'rebase.enqueue_waiting', 'rebase.fail_try', 'rebase.faults',
        'rebase.first_nudge', 'rebase.floor', 'rebase.fold_counters', 'rebase.forget_steps',
        'rebase.forward_key', 'rebase.forward_signals', 'rebase.free_key', 'rebase.head',
        'rebase.hold_job', 'rebase.insert_dependencies', 'rebase.journal', 'rebase.keep_failures',
        'rebase.keep_source', 'rebase.keys', 'rebase.lane_buckets', 'rebase.left_over',
        'rebase.limits', 'rebase.mark', 'rebase.move_signals', 'rebase.moved',
        'rebase.node', 'rebase.notify_mode', 'rebase.nudges', 'rebase.open_dependencies',
        'rebase.outcome', 'rebase.pass', 'rebase.pass_dead_letters', 'rebase.publish',
        'rebase.publish_cancellation', 'rebase.ready', 'rebase.reclaim', 'rebase.record_job',
        'rebase.release', 'rebase.renew_attempts', 'rebase.reopen', 'rebase.reopen_wait',
        'rebase.repair', 'rebase.repair_job', 'rebase.repairs', 'rebase.replace',
        'rebase.replacements', 'rebase.require_operator', 'rebase.reset_tries', 'rebase.restarted_at',
        'rebase.schedule_slots', 'rebase.schedules', 'rebase.set_due', 'rebase.set_floor',
        'rebase.settle_dependencies', 'rebase.signal', 'rebase.signal_key', 'rebase.steps',
        'rebase.store_step', 'rebase.stored_steps', 'rebase.stored_value', 'rebase.subscriptions',
        'rebase.take_key', 'rebase.touch_key', 'rebase.unkey_signals', 'rebase.waiters',
        'rebase.wake_subscribers', 'rebase.wake_waiters', 'rebase.withdraw_cancellation']::text[]) n (name)
      cross join lateral (
        select 'table', c.relowner, table_owner from pg_class c where c.oid = to_regclass(n.name)
        union all
        select 'function', p.proowner, function_owner from pg_proc p where p.oid = to_regproc(n.name)
      ) o (kind, holder, heir)
    )
    select o.*, (o.kind = 'function' or o.holder = (select f.holder from object f where f.name = case
      when o.name in ('rebase.schedules', 'rebase.schedule_slots') then 'rebase.checked'
      when o.name in ('rebase.subscriptions', 'rebase.replacements', 'rebase.keys', 'rebase.limits', 'rebase.buckets', 'rebase.details')
        then 'rebase.fold_counters'
      when o.name in ('rebase.repairs', 'rebase.node') then 'rebase.repair'
      else 'rebase.waiters' end)) as moves
    from object o
    where pg_has_role(o.holder, o.heir, 'usage') and pg_has_role(o.holder, 'usage')
  loop
    begin
      if stray.moves and stray.holder <> stray.heir then
        execute format('alter %s %s owner to %s', stray.kind, stray.name, stray.heir);
      end if;
    exception when insufficient_privilege then -- the migrating role may not become the owner, or the owner may not create objects
      execute format('grant all on %s %s to %s', stray.kind, stray.name, stray.heir);
    end;
    if stray.kind = 'table' and not has_table_privilege(function_owner, to_regclass(stray.name), 'insert') then
      execute format('grant select, insert, update, delete on %s to %s', stray.name, function_owner);
    end if;
  end loop;
end $$;
-- +goose StatementEnd

-- The files in schema/ explain this index.
create index limits_held on rebase.limits (task, held_until) where held_until is not null;

-- A cancellation failed if it had waited for the retry of a dead letter.
-- +goose StatementBegin
create or replace function rebase.cancel(job bigint, reason text default '', mode integer default 0)
  returns table (found text, done boolean)
  language sql volatile
begin atomic
  select set_config('rebase.notify', cancel.mode::text, true) where cancel.mode <> 0 and coalesce(current_setting('rebase.notify', true), '') = '';
  with old as (
    select j.id, j.status, j.finished_at, j.key_hash is not null as keyed
    from rebase.jobs j
    where j.id = cancel.job
    for no key update
  ), changed as (
    update rebase.jobs j
    set status = 'cancelled', dead = false, fence = 0, finished_at = statement_timestamp(), updated_at = statement_timestamp(), locked_until = null,
      last_error = coalesce(nullif(left(cancel.reason, 4000), ''), j.last_error),
      history = (case when jsonb_typeof(j.history) is distinct from 'array' then '[]' when jsonb_array_length(j.history) >= 20 then j.history - 0 else j.history end) ||
        jsonb_build_object('attempt', j.attempts, 'run', j.runs, 'started_at', j.started_at, 'ended_at', statement_timestamp(),
          'worker', j.locked_by, 'outcome', 'cancelled', 'error', left(cancel.reason, 500))
    from old
    where j.id = old.id and old.finished_at is null
    returning j.id
  )
  select f.status, f.done
  from (
    select old.status, c.id is not null as done,
      case when old.status = 'running' and c.id is not null and cancel.mode <> 2
        then pg_notify('rebase_jobs', 'c:' || old.id) end as told,
      case when old.status = 'pending' and c.id is not null and old.keyed
        then rebase.drop_replacements(c.id) end as dropped
    from old left join changed c on c.id = old.id
  ) f;
end;
-- +goose StatementEnd

insert into rebase.migrations (version, min_reader) values (26, 1);
