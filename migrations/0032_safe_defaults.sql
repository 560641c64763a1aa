-- +goose Up
-- The queue stores its retention, and the dashboard gets a table for the presses of its buttons. The objects that only
-- workers before schema version 31 have used are dropped, so these workers refuse to start.
-- Workers mark the waits whose path they check, and keep the failures of steps that precede a wait.
-- An operator can drop one signal. One function names the kind of a wait, and the facts of a worker get columns.
-- An enqueue stores a time in the past as the present. The functions that run for each row keep their plans.
-- The files in schema/ explain these definitions.

-- The server's own errors do not name the role that can apply this migration.
-- +goose StatementBegin
do $$
declare
  holders regrole[];
  space   regnamespace;
  able    name[];
begin
  if not has_table_privilege('pg_proc', 'select') then
    return;
  end if;
  holders := array(
    select c.relowner from pg_class c where c.oid = any('{rebase.details, rebase.steps, rebase.claims, rebase.workers}'::regclass[])
    union
    select p.proowner from pg_proc p
    where p.oid = any('{rebase.await, rebase.await_first, rebase.acts, rebase.forget_steps, rebase.journal, rebase.read_path, rebase.ready,
      rebase.reset_tries, rebase.enqueue, rebase.enqueue_many, rebase.publish, rebase.replace, rebase.record_job, rebase.free_key,
      rebase.unkey_signals, rebase.publish_cancellation, rebase.withdraw_cancellation}'::regproc[]));
  select p.pronamespace from pg_proc p where p.oid = 'rebase.pass'::regproc into space;
  able := array(
    select r.name from (select current_user union select pg_get_userbyid(unnest(holders))) r (name)
    where (select bool_and(pg_has_role(r.name, h.role, 'usage')) from unnest(holders) h (role))
    and has_schema_privilege(r.name, space, 'usage') and has_schema_privilege(r.name, space, 'create')
    and has_table_privilege(r.name, 'rebase.migrations', 'insert')
    order by 1);
  if current_user <> all(able) then
    raise exception 'the role % may not change the tables and the functions of the queue; migrate as a superuser, or as %',
      quote_ident(current_user),
      coalesce('the role ' || quote_ident(able[1]), format('a member of %s with CREATE on the schema %s, and SELECT and INSERT on rebase.migrations',
        array_to_string(holders, ' and '), space))
      using errcode = 'insufficient_privilege';
  end if;
end $$;
-- +goose StatementEnd

drop index rebase.details_waits;

alter table rebase.workers
  add column timeout interval, add column uptime interval, add column slowed_by text collate "C", add column schedules text[] collate "C";

-- +goose StatementBegin
do $$
declare
  unused text;
begin
  foreach unused in array array['rebase.stored_steps', 'rebase.enqueue_parked', 'rebase.restarted_at'] loop
    begin
      execute format('drop function if exists %s', unused);
    exception when insufficient_privilege then -- another role owns it, and it does no harm
      null;
    end;
  end loop;
end $$;
-- +goose StatementEnd

create table rebase.retention_policy (
  single    boolean primary key default true check (single),
  succeeded interval not null,
  failed    interval not null,
  archive   boolean not null
);

create table rebase.button_presses (
  button     bytea primary key,
  pressed_at timestamptz not null
);

-- Both tables get the owner and the grants of rebase.workers. Each role that may change jobs may also record presses.
-- Each role that may set and fire schedules may also fire a missed slot.
-- +goose StatementBegin
do $$
declare
  heir  regrole := (select c.relowner from pg_class c where c.oid = 'rebase.workers'::regclass);
  added regclass;
  g     record;
begin
  for g in
    select 'rebase.retention_policy'::regclass as target, a.privilege_type as privileges, a.grantee
    from pg_class c cross join lateral aclexplode(c.relacl) a
    where c.oid = 'rebase.workers'::regclass and a.privilege_type in ('SELECT', 'INSERT', 'UPDATE', 'DELETE')
    union
    select 'rebase.button_presses'::regclass, 'select', a.grantee
    from pg_class c cross join lateral aclexplode(c.relacl) a
    where c.oid = 'rebase.workers'::regclass and a.privilege_type = 'SELECT'
    union
    select 'rebase.button_presses'::regclass, 'select, insert, update, delete', a.grantee
    from pg_class c cross join lateral aclexplode(coalesce(c.relacl, acldefault('r', c.relowner))) a
    where c.oid = 'rebase.jobs'::regclass and a.privilege_type in ('UPDATE', 'DELETE')
    union
    select 'rebase.schedule_slots'::regclass, 'insert', a.grantee
    from pg_class c cross join lateral aclexplode(c.relacl) a
    where c.oid = 'rebase.schedules'::regclass and a.privilege_type = 'INSERT'
    and case when a.grantee <> 0 then
      has_table_privilege(a.grantee, 'rebase.jobs', 'insert') and not has_table_privilege(a.grantee, 'rebase.schedule_slots', 'insert') end
    and has_table_privilege('rebase.schedule_slots', 'insert with grant option')
  loop
    if g.grantee <> heir then
      execute format('grant %s on %s to %s', g.privileges, g.target, case when g.grantee = 0 then 'public' else g.grantee::regrole::text end);
    end if;
  end loop;
  if pg_get_userbyid(heir) <> current_user then
    foreach added in array array['rebase.retention_policy', 'rebase.button_presses']::regclass[] loop
      begin
        execute format('alter table %s owner to %s', added, heir);
      exception when insufficient_privilege then -- the migrating role may not become the owner, or the owner may not create objects
        execute format('grant all on %s to %s', added, heir);
      end;
    end loop;
  end if;
end $$;
-- +goose StatementEnd

alter table rebase.claims add column versioned text[] collate "C";

-- +goose StatementBegin
create or replace function rebase.job_version(job bigint, before_latest_run boolean default false) returns integer
  language plpgsql stable strict
  set search_path = pg_catalog, pg_temp
  set enable_seqscan = off set jit = off
as $$
declare
  stored integer;
begin
  select s.value::text::integer from rebase.steps s where s.job = job_version.job and s.kind = 'code' and s.name = '' into stored;
  if found then
    return stored;
  end if;
  if exists (select from rebase.steps s where s.job = job_version.job and s.kind in ('failed', 'step', 'try', 'wait')) then
    return 0;
  end if;
  return (
    with j as materialized (
      select p.task, p.runs, p.status, p.locked_by, p.detailed, case when jsonb_typeof(p.history) = 'array' then p.history end as history
      from rebase.jobs p
      where p.id = job_version.job
    ), entries as materialized (
      select h.entry, h.entry ->> 'outcome' as outcome, h.entry ->> 'worker' as worker, (h.entry -> 'run')::numeric as run,
        h.place = 1 and jsonb_array_length(j.history) >= 20 as follows_dropped
      from j, jsonb_array_elements(j.history) with ordinality h (entry, place)
      where jsonb_typeof(h.entry -> 'run') = 'number'
      union all
      select '{}', 'running', j.locked_by, j.runs, false from j where j.status = 'running'
    )
    select 0
    from j, entries e
    where e.run > greatest(0,
      (select max(x.run) from entries x where x.outcome in ('succeeded', 'marked') or x.entry ? 'unbegun'),
      (select max(s.n) from rebase.steps s where s.job = job_version.job and s.kind = 'reset'))
    and (e.run < j.runs or not before_latest_run)
    and case
      when e.follows_dropped then true
      when e.outcome = 'broken' then false
      when e.outcome = 'released' and e.entry ->> 'started_at' is null then false
      when e.outcome = 'edited' then j.detailed is not null -- the edit may have deleted a wait, whose run has no entry
      else not exists (select from rebase.workers w where w.id = e.worker and w.limits -> j.task ? 'version')
    end
    limit 1);
end
$$;
-- +goose StatementEnd
grant execute on function rebase.job_version to public;

-- +goose StatementBegin
create or replace function rebase.has_version(job bigint) returns boolean
  language plpgsql stable
  set search_path = pg_catalog, pg_temp
  set enable_seqscan = off set jit = off
as $$
begin
  return exists (select from rebase.steps s where s.job = has_version.job and s.kind = 'code');
end
$$;
-- +goose StatementEnd
grant execute on function rebase.has_version to public;

-- A constant default gives the existing rows their value without reading them.
alter table rebase.steps add column marked boolean default false;
alter table rebase.steps alter column marked drop default;
alter table rebase.steps add column received timestamptz;
alter table rebase.details add column stopped_unchecked boolean;

-- +goose StatementBegin
create or replace function rebase.keep_errors(job bigint, names text[], keeps boolean) returns void
  language plpgsql
  set search_path = pg_catalog, pg_temp
  set enable_seqscan = off set jit = off
as $$
begin
  update rebase.steps e set kept = keeps where e.job = keep_errors.job and e.kind = 'failed' and e.name = any(names);
end
$$;
-- +goose StatementEnd
grant execute on function rebase.keep_errors to public;

-- +goose StatementBegin
create or replace function rebase.mark_wait(job bigint, name text, nth bigint) returns void
  language plpgsql
  set search_path = pg_catalog, pg_temp
  set enable_seqscan = off set jit = off
as $$
begin
  update rebase.steps e set marked = true
  where e.job = mark_wait.job and e.kind in ('step', 'try', 'wait') and e.name = mark_wait.name and e.n = nth and e.at = statement_timestamp();
end
$$;
-- +goose StatementEnd
grant execute on function rebase.mark_wait to public;

-- +goose StatementBegin
create or replace function rebase.is_checked(of_job bigint) returns boolean
  language plpgsql stable
  set search_path = pg_catalog, pg_temp
  set enable_seqscan = off set jit = off
as $$
declare
  all_earlier boolean; versioned boolean;
begin
  select bool_and(e.marked is false) filter (where e.kind = 'wait' or e.kind in ('step', 'try') and e.name like any(array['result of %', 'patched: %'])),
    bool_or(case when e.kind = 'code' and e.name = '' then e.value::text <> '0' end)
  from rebase.steps e
  where e.job = of_job and e.marked is not true into all_earlier, versioned;
  if all_earlier is null or all_earlier and versioned then
    return true;
  end if;
  return exists (select from rebase.details d where d.id = of_job and d.stopped_at is not null and d.stopped_unchecked is not true);
end
$$;
-- +goose StatementEnd
grant execute on function rebase.is_checked to public;

-- +goose StatementBegin
create or replace function rebase.await(job bigint, token bigint, name text, nth bigint, timeout interval, sleeps boolean, out outcome text, out remaining bigint)
  language plpgsql
  set search_path = pg_catalog, pg_temp
  set enable_seqscan = off set enable_bitmapscan = off set jit = off
as $$
#variable_conflict use_column
declare
  ends timestamptz; receipt timestamptz;
begin
  perform rebase.hold_job(await.job, token, false);
  select e.value, e.deadline from rebase.steps e where e.job = await.job and e.kind = 'wait' and e.name = await.name and e.n = nth into outcome, ends;
  if outcome is not null then
    return;
  end if;
  ends := coalesce(ends, statement_timestamp() + timeout);
  if await.name = '' then
    select '[null]' where (
      select k.id from rebase.details k -- as in rebase.ready
      where k.parent between await.job and await.job and not k.ended
      order by k.parent desc, k.id desc limit 1) is null
    into outcome;
  else
    delete from rebase.steps e
    where e.ctid = (
      select x.ctid from rebase.steps x
      where x.job = await.job and x.kind = 'signal' and x.name = await.name and x.at <= ends
      order by x.n limit 1)
    returning '[' || e.value::text || ']', statement_timestamp() into outcome, receipt;
  end if;
  if outcome is null and ends <= statement_timestamp() then
    outcome := '[]';
  end if;
  remaining := case when outcome is null then extract(epoch from ends - statement_timestamp()) * 1000000 end;
  insert into rebase.steps (job, kind, name, n, deadline, sleeps, value, received)
  values (await.job, 'wait', await.name, nth, case when await.name <> '' then ends end, await.sleeps, outcome::json, receipt)
  on conflict (job, kind, name, n) do update set value = excluded.value, received = excluded.received where excluded.value is not null;
end
$$;
-- +goose StatementEnd

-- +goose StatementBegin
create or replace function rebase.await_first(job bigint, token bigint, name text, nth bigint, timeout interval, signals text[], children bigint[],
  out outcome text, out remaining bigint)
  language plpgsql
  set search_path = pg_catalog, pg_temp
  set enable_seqscan = off set enable_bitmapscan = off set jit = off set plan_cache_mode = force_generic_plan
as $$
#variable_conflict use_column
declare
  ends timestamptz; first record; receipt timestamptz;
begin
  perform rebase.hold_job(await_first.job, token, false);
  select e.value, e.deadline from rebase.steps e
  where e.job = await_first.job and e.kind = 'wait' and e.name = await_first.name and e.n = nth into outcome, ends;
  if outcome is not null then
    return;
  end if;
  ends := coalesce(ends, statement_timestamp() + timeout);
  select * from rebase.first_event(await_first.job, await_first.signals, await_first.children) into first;
  if first.happened <= ends and first.signal is not null then
    delete from rebase.steps e where e.job = await_first.job and e.kind = 'signal' and e.name = first.signal and e.n = first.nth
    returning '[{"signal":' || to_json(e.name)::text || ',"value":' || e.value::text || '}]', statement_timestamp() into outcome, receipt;
  elsif first.happened <= ends then
    outcome := '[{"child":' || first.child || '}]';
  elsif ends <= statement_timestamp() then
    outcome := '[]';
  end if;
  remaining := case when outcome is null then extract(epoch from ends - statement_timestamp()) * 1000000 end;
  insert into rebase.steps (job, kind, name, n, deadline, value, signals, children, received)
  values (await_first.job, 'wait', await_first.name, nth, ends, outcome::json, coalesce(await_first.signals, '{}'), coalesce(await_first.children, '{}'), receipt)
  on conflict (job, kind, name, n) do update
  set sleeps = false, value = excluded.value, signals = excluded.signals, children = excluded.children, received = excluded.received;
end
$$;
-- +goose StatementEnd

-- +goose StatementBegin
create or replace function rebase.drop_signal(job bigint, signal bigint, out dropped boolean, out later text[])
  language plpgsql strict security definer
  set search_path = pg_catalog, pg_temp
  set enable_seqscan = off set jit = off set row_security = off
as $$
declare
  its record;
begin
  perform rebase.require_operator();
  perform from rebase.jobs j where j.id = job and j.status in ('pending', 'failed') for no key update; -- as in rebase.forget_steps
  if not found then
    return;
  end if;
  select e.ctid as place, e.received from rebase.steps e
  where e.job = drop_signal.job and e.kind = 'wait' and e.value is not null and extract(epoch from e.received) * 1000000 = signal
  into its;
  select array_agg(distinct l.name collate "C" order by l.name collate "C") from rebase.acts(drop_signal.job) l where l.at > its.received into later;
  update rebase.steps e set value = null, received = null where e.ctid = its.place and later is null;
  dropped := found;
end
$$;
-- +goose StatementEnd
grant execute on function rebase.drop_signal to public;

-- +goose StatementBegin
create or replace function rebase.wait_of(name text, sleeps boolean, deadline timestamptz, signals text[], children bigint[])
  returns table (kind text, waits_for text, ended_by text[])
  language sql immutable
begin atomic
  select
    case when name = '' then 'children' when sleeps then 'sleep' when children is null then 'await' when deadline is null then 'child' else 'select' end,
    case when name = '' or cardinality(signals) = 0 then 'children' when sleeps then 'sleep' else 'signal' end,
    case when name <> '' then coalesce(signals, array[name]) end;
end;
-- +goose StatementEnd
grant execute on function rebase.wait_of to public;

-- +goose StatementBegin
create or replace function rebase.journal(of_job bigint, largest integer)
  returns table (waits boolean, name text, n bigint, value text, size integer, tries integer, error text, kept boolean, remaining bigint)
  language plpgsql stable
  set search_path = pg_catalog, pg_temp
  set enable_seqscan = off set jit = off
as $$
begin
  return query
  select e.kind = 'wait', e.name collate "default", e.n, case when s.bytes <= largest then e.value::text end, s.bytes, e.tries, e.error, e.kept,
    (case when e.kind = 'try' then extract(epoch from e.deadline - statement_timestamp()) * 1000000 end)::bigint
  from rebase.steps e
  cross join lateral (select coalesce(e.size, octet_length(e.value::text)) offset 0) s (bytes)
  where e.job = of_job and e.kind in ('step', 'try', 'wait');
end
$$;
-- +goose StatementEnd

-- +goose StatementBegin
create or replace function rebase.read_path(of_job bigint, largest integer)
  returns table (waits boolean, name text, n bigint, value text, size integer, tries integer, error text, kept boolean, remaining bigint,
    at timestamptz, call text, skippable boolean)
  language plpgsql stable
  set search_path = pg_catalog, pg_temp
  set enable_seqscan = off set jit = off
as $$
begin
  return query
  select e.kind = 'wait', e.name collate "default", e.n, case when s.bytes <= largest then e.value::text end, s.bytes, e.tries, e.error, e.kept,
    (case when e.kind = 'try' then extract(epoch from e.deadline - statement_timestamp()) * 1000000 end)::bigint,
    e.at,
    case
      when e.kind in ('code', 'failed', 'reset') then 'tolerated'
      when e.kind <> 'wait' then (case when e.children is null then 'Step' else 'Start' end)
      when w.kind = 'children' then 'Await'
      else initcap(w.kind)
    end,
    e.skippable is true
  from rebase.steps e
  cross join lateral (select coalesce(e.size, octet_length(e.value::text)) offset 0) s (bytes)
  cross join lateral rebase.wait_of(e.name, e.sleeps, e.deadline, e.signals, e.children) w
  where e.job = of_job and e.kind <> 'signal';
end
$$;
-- +goose StatementEnd

-- +goose StatementBegin
create or replace function rebase.acts(of_job bigint) returns table (kind text, name text, at timestamptz)
  language plpgsql stable
  set search_path = pg_catalog, pg_temp
  set enable_seqscan = off set jit = off set plan_cache_mode = force_generic_plan
as $$
begin
  return query
  select e.kind collate "default", e.name collate "default", e.at
  from rebase.steps e
  cross join lateral rebase.wait_of(e.name, e.sleeps, e.deadline, e.signals, e.children) w
  where e.job = of_job and e.kind in ('step', 'try', 'wait') and case
    when e.kind = 'wait' then w.kind <> 'child'
    when starts_with(e.name, 'result of ') then (
      select s.children is not null or case when s.size <= 18 and s.value::text ~ '^[0-9]+$' then
        (select d.parent = of_job from rebase.details d where d.id = s.value::text::bigint) end
      from rebase.steps s
      where s.job = of_job and s.kind = 'step' and s.name = substr(e.name, 11) and s.n = 0) is not true
    else true end;
end
$$;
-- +goose StatementEnd

-- +goose StatementBegin
create or replace function rebase.reset_tries(of_job bigint) returns void
  language plpgsql
as $$
declare
  acted timestamptz; oldest timestamptz;
begin
  if not exists (select from rebase.steps e where e.job = of_job and e.kind = 'try' and e.kept is null) then
    return;
  end if;
  select max(a.at) from rebase.acts(of_job) a where a.kind <> 'try' into acted;
  with gone as (
    delete from rebase.steps e
    where e.job = of_job and e.kind = 'try' and e.kept is null and case
      when e.deadline is null then (acted >= e.at) is not true
      else not exists (select from rebase.steps l where l.job = of_job and l.kind = 'step' and l.name = e.name) end
    returning e.at
  )
  select min(gone.at) from gone into oldest;
  update rebase.steps e set skippable = true where e.job = of_job and e.kind in ('step', 'try', 'wait') and e.at >= oldest;
end
$$;
-- +goose StatementEnd

-- +goose StatementBegin
create or replace function rebase.forget_steps(job bigint, names text[], out missing text, out acted_on text, out later text[], out waited boolean)
  language plpgsql strict security definer
  set search_path = pg_catalog, pg_temp
  set enable_seqscan = off set jit = off set row_security = off
as $$
declare
  its_run_at timestamptz;
begin
  perform rebase.require_operator();
  -- An attempt writes steps under this lock, and reads them only once. Edit already holds it, but a direct caller may
  -- not.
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
  select e.name, array_agg(distinct l.name collate "C" order by l.name collate "C")
  from rebase.steps e
  join rebase.acts(forget_steps.job) l on l.at >= e.at and (l.kind <> 'try' or e.kept)
  where e.job = forget_steps.job and e.kind = 'try' and e.deadline is null and e.name = any(names) and l.name <> all(names) and l.name <> ''
  group by e.name, e.at
  order by e.at
  limit 1 into acted_on, later;
  if acted_on is not null then
    return;
  end if;
  delete from rebase.steps e where e.job = forget_steps.job and e.kind <> 'signal' and e.name = any(names);
  update rebase.steps e set skippable = true where e.job = forget_steps.job and e.kind in ('step', 'try', 'wait') and e.skippable is null;
  update rebase.conditions c set awaits = null where c.id = job and c.awaits = any(names) and c.due = its_run_at;
  waited := found;
end
$$;
-- +goose StatementEnd

-- +goose StatementBegin
create or replace function rebase.ready(ids bigint[]) returns bigint[]
  language plpgsql stable
as $$
begin
  return array(
    select i.id
    from unnest(ids) i (id)
    cross join lateral (select p.status, p.run_at from rebase.jobs p where p.id = i.id limit 1) j
    left join lateral (select p.waits from rebase.details p where p.id = i.id and j.run_at = '9999-12-31 00:00Z' limit 1) d on true
    left join lateral (select p.parked, p.sequence, p.after, p.awaits, p.due from rebase.conditions p where p.id = i.id limit 1) c on true
    cross join lateral (
      select d.waits is true as parent, case when c.due = j.run_at and c.due > statement_timestamp() then c.awaits end as awaits
    ) w
    where j.status = 'pending' and (c.parked or w.parent or w.awaits is not null) and case
      when c.parked and c.sequence is not null and i.id is distinct from (select h.id from rebase.head(c.sequence) h) then false
      when c.parked and c.after is not null and cardinality(c.after) > (
        select count(*) filter (where e.outcome = 'succeeded') from rebase.dependencies e where e.job = i.id) then false
      -- Children mostly end in order, so details_open has its dead entries at the front. With an equality, the primary
      -- key would also provide the order.
      when w.parent or w.awaits = '' then (
        select k.id from rebase.details k
        where k.parent between i.id and i.id and not k.ended
        order by k.parent desc, k.id desc limit 1) is null
      when w.awaits is not null then coalesce(
        (select case when o.kind in ('child', 'select') then (rebase.first_event(i.id, e.signals, e.children)).happened is not null end
          from rebase.steps e cross join lateral rebase.wait_of(e.name, e.sleeps, e.deadline, e.signals, e.children) o
          where e.job = i.id and e.kind = 'wait' and e.name = w.awaits order by e.n desc limit 1),
        (select e.n from rebase.steps e where e.job = i.id and e.kind = 'signal' and e.name = w.awaits limit 1) is not null)
      else true
      end);
end
$$;
-- +goose StatementEnd

-- +goose StatementBegin
create or replace function rebase.enqueue(
  task            text,
  payload         jsonb default 'null',
  run_at          timestamptz default null,
  delay           interval default '0',
  max_attempts    integer default null,
  idempotency_key text default null,
  lane            text default '',
  meta            jsonb default null
) returns bigint
  language plpgsql volatile security definer
  set search_path = pg_catalog, pg_temp
as $$
#variable_conflict use_column
declare
  job   bigint;
  asked text;
begin
  insert into rebase.jobs as j (task, lane, payload, meta, run_at, max_attempts, slot_zone, idempotency_key, key_hash)
  values (enqueue.task, coalesce(enqueue.lane, ''), rebase.checked(enqueue.task, enqueue.lane, enqueue.max_attempts, coalesce(enqueue.payload, 'null'), enqueue.meta), enqueue.meta,
    greatest(coalesce(enqueue.run_at, statement_timestamp() + enqueue.delay), statement_timestamp()),
    coalesce(enqueue.max_attempts, 3), case enqueue.max_attempts when 3 then '' end,
    nullif(enqueue.idempotency_key, ''), substring(sha256(convert_to(nullif(enqueue.idempotency_key, ''), 'UTF8')) from 1 for 16))
  on conflict (task, key_hash) where finished_at is null and key_hash is not null do nothing
  returning j.id, (select rebase.wake(enqueue.task, 0)) into job, asked;
  return job;
end
$$;
-- +goose StatementEnd

-- +goose StatementBegin
create or replace function rebase.enqueue_many(jobs jsonb) returns table (ord bigint, id bigint)
  language plpgsql volatile security definer
  set search_path = pg_catalog, pg_temp
as $$
#variable_conflict use_column
declare
  item record;
  job  bigint;
  ids  bigint[];
begin
  if not exists (select from jsonb_array_elements(enqueue_many.jobs) a (value) where a.value ?| array['replace', 'debounce', 'max_wait', 'unique_for', 'sequence', 'after']) then
    return query
    with item as materialized (
      select nextval('rebase.jobs_id_seq'::regclass) as new_id, a.ord, o.*,
        substring(sha256(convert_to(nullif(o.idempotency_key, ''), 'UTF8')) from 1 for 16) as hash
      from jsonb_array_elements(enqueue_many.jobs) with ordinality a (value, ord)
      cross join lateral jsonb_to_record(a.value) as o (
        task text, payload jsonb, run_at timestamptz, delay interval, max_attempts integer, idempotency_key text, lane text, meta jsonb)
    ), made as (
      insert into rebase.jobs as j (id, task, lane, payload, meta, run_at, max_attempts, slot_zone, idempotency_key, key_hash)
      select i.new_id, i.task, coalesce(i.lane, ''), rebase.checked(i.task, i.lane, i.max_attempts, coalesce(i.payload, 'null'), i.meta), i.meta,
        greatest(coalesce(i.run_at, statement_timestamp() + i.delay), statement_timestamp()),
        coalesce(i.max_attempts, 3), case i.max_attempts when 3 then '' end, nullif(i.idempotency_key, ''), i.hash
      from item i
      order by i.task collate "C", i.hash, i.ord
      on conflict (task, key_hash) where finished_at is null and key_hash is not null do nothing
      returning j.id, j.task
    ), asked as materialized (
      select rebase.wake(t.task, 0) as answer from (select made.task from made group by made.task) t
    )
    select i.ord, made.id
    from item i
    left join made on made.id = i.new_id
    where (select count(asked.answer) from asked) >= 0
    order by i.ord;
    return;
  end if;
  -- The ids determine the order in a sequence, so they follow the order of the jobs, and not that of the keys.
  ids := array(
    select case when a.value ?| array['sequence', 'after'] then nextval('rebase.jobs_id_seq'::regclass) end
    from jsonb_array_elements(enqueue_many.jobs) a (value));
  for item in
    select a.ord, o.*
    from jsonb_array_elements(enqueue_many.jobs) with ordinality a (value, ord)
    cross join lateral jsonb_to_record(a.value) as o (
      task text, payload jsonb, run_at timestamptz, delay interval, max_attempts integer, idempotency_key text, lane text, meta jsonb,
      replace boolean, debounce interval, max_wait interval, unique_for interval, sequence text, after bigint[], any_outcome boolean)
    order by o.unique_for is null, o.task collate "C", sha256(convert_to(o.idempotency_key, 'UTF8')), a.ord
  loop
    if (item.replace or item.debounce is not null) and item.unique_for is not null
      or item.max_wait is not null and item.debounce is null
      or item.debounce is not null and (item.run_at is not null or item.delay is not null) then
      raise exception 'job %: replace, debounce, max_wait, unique_for, run_at and delay: this combination has no meaning', item.ord
        using errcode = 'invalid_parameter_value';
    end if;
    if item.sequence <> '' or item.after <> '{}' then
      if item.replace or item.debounce is not null then
        raise exception 'job %: sequence and after: they cannot be combined with replace or debounce', item.ord using errcode = 'invalid_parameter_value';
      end if;
      job := null;
      if item.unique_for is null or rebase.take_key(item.task, item.idempotency_key, item.unique_for) then
        job := rebase.enqueue_waiting(ids[item.ord], item.task, item.payload,
          greatest(coalesce(item.run_at, statement_timestamp() + item.delay), statement_timestamp()), item.max_attempts,
          nullif(item.idempotency_key, ''), item.lane, item.meta, nullif(item.sequence, ''), nullif(item.after, '{}'), item.any_outcome);
        perform rebase.touch_key(item.task, item.idempotency_key) where item.unique_for is not null;
      end if;
    elsif item.unique_for is not null then
      job := rebase.enqueue_for(item.task, item.idempotency_key, item.unique_for, item.payload, item.run_at, item.delay, item.max_attempts, item.lane, item.meta);
    elsif item.debounce is not null then
      job := rebase.debounce(item.task, item.idempotency_key, item.debounce, item.payload, item.max_wait, item.max_attempts, item.lane, item.meta);
    elsif item.replace then
      job := rebase.replace(item.task, item.idempotency_key, item.payload, item.run_at, item.delay, item.max_attempts, item.lane, item.meta);
    else
      job := rebase.enqueue(item.task, item.payload, item.run_at, item.delay, item.max_attempts, item.idempotency_key, item.lane, item.meta);
    end if;
    ids[item.ord] := job;
  end loop;
  return query select m.ord, m.id from unnest(ids) with ordinality m (id, ord) order by 1;
end
$$;
-- +goose StatementEnd

-- +goose StatementBegin
create or replace function rebase.publish(
  topic           text,
  payload         jsonb default 'null',
  run_at          timestamptz default null,
  delay           interval default '0',
  max_attempts    integer default null,
  idempotency_key text default null,
  lane            text default '',
  meta            jsonb default null
) returns integer
  language plpgsql volatile security definer
  set search_path = pg_catalog, pg_temp
as $$
#variable_conflict use_column
declare
  checked jsonb := rebase.checked(publish.topic, publish.lane, publish.max_attempts, coalesce(publish.payload, 'null'), publish.meta);
  key     text := publish.topic || ':' || nullif(publish.idempotency_key, '');
  made    integer;
  asked   bigint;
begin
  with new as (
    insert into rebase.jobs as j (task, lane, payload, meta, run_at, max_attempts, slot_zone, idempotency_key, key_hash)
    select s.task, coalesce(publish.lane, ''), checked, publish.meta,
      greatest(coalesce(publish.run_at, statement_timestamp() + publish.delay), statement_timestamp()),
      coalesce(publish.max_attempts, 3), case publish.max_attempts when 3 then '' end, key, substring(sha256(convert_to(key, 'UTF8')) from 1 for 16)
    from rebase.subscriptions s
    where s.topic = publish.topic
    order by s.task
    on conflict (task, key_hash) where finished_at is null and key_hash is not null do nothing
    returning j.task
  )
  select count(*), count(rebase.wake(new.task, 0)) from new into made, asked;
  return made;
end
$$;
-- +goose StatementEnd

-- +goose StatementBegin
create or replace function rebase.replace(
  task            text,
  idempotency_key text,
  payload         jsonb default 'null',
  run_at          timestamptz default null,
  delay           interval default '0',
  max_attempts    integer default null,
  lane            text default '',
  meta            jsonb default null
) returns bigint
  language plpgsql volatile security definer
  set search_path = pg_catalog, pg_temp
  set enable_seqscan = off
  set jit = off
as $$
#variable_conflict use_column
declare
  hash bytea := substring(sha256(convert_to(replace.idempotency_key, 'UTF8')) from 1 for 16);
  job  bigint;
begin
  if coalesce(replace.idempotency_key, '') = '' then
    raise exception 'idempotency_key: it is missing' using errcode = 'invalid_parameter_value';
  end if;
  job := rebase.enqueue(replace.task, replace.payload, replace.run_at, replace.delay, replace.max_attempts, replace.idempotency_key, replace.lane, replace.meta);
  if job is null then
    insert into rebase.replacements (task, lane, key, key_hash, payload, meta, max_attempts, slot_zone, run_at, postpones)
    values (replace.task, coalesce(replace.lane, ''), replace.idempotency_key, hash, coalesce(replace.payload, 'null'), replace.meta, coalesce(replace.max_attempts, 3), case replace.max_attempts when 3 then '' end,
      greatest(coalesce(replace.run_at, statement_timestamp() + replace.delay), statement_timestamp()), coalesce(replace.run_at > statement_timestamp(), false));
    perform rebase.wake(replace.task, 0);
    select j.id from rebase.jobs j where j.task = replace.task and j.key_hash = hash and j.finished_at is null and j.key_hash is not null into job;
  end if;
  return job;
end
$$;
-- +goose StatementEnd

alter function rebase.record_job set plan_cache_mode = force_generic_plan;
alter function rebase.free_key set jit = off set plan_cache_mode = force_generic_plan;
alter function rebase.unkey_signals set plan_cache_mode = force_generic_plan;
alter function rebase.publish_cancellation set plan_cache_mode = force_generic_plan;
alter function rebase.withdraw_cancellation set plan_cache_mode = force_generic_plan;

-- Each new function gets the owner of the function that calls it, or that it resembles.
-- +goose StatementBegin
do $$
declare
  f record;
begin
  if not has_table_privilege('pg_proc', 'select') then
    return;
  end if;
  for f in
    select n.id, model.proowner::regrole as heir
    from (values ('rebase.job_version'::regproc, 'rebase.read_path'::regproc), ('rebase.keep_errors', 'rebase.read_path'),
      ('rebase.mark_wait', 'rebase.read_path'), ('rebase.is_checked', 'rebase.read_path'), ('rebase.drop_signal', 'rebase.forget_steps'),
      ('rebase.wait_of', 'rebase.ready'), ('rebase.has_version', 'rebase.read_path')) n (id, model)
    join pg_proc model on model.oid = n.model
    join pg_proc own on own.oid = n.id and own.proowner <> model.proowner
  loop
    begin
      execute format('alter function %s owner to %s', f.id, f.heir);
    exception when insufficient_privilege then -- the migrating role may not become the owner, or the owner may not create objects
      execute format('grant execute on function %s to %s', f.id, f.heir);
    end;
  end loop;
end $$;
-- +goose StatementEnd

insert into rebase.migrations (version, min_reader) values (32, 31);
