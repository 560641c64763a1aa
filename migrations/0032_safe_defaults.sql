-- +goose Up
-- The queue stores its retention, and the dashboard gets a table for the presses of its buttons. The objects that only
-- workers before schema version 31 have used are dropped, so these workers refuse to start.
-- Workers mark the waits whose path they check, and keep the failures of steps that precede a wait.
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
  holders := array(select distinct c.relowner from pg_class c where c.oid in ('rebase.details'::regclass, 'rebase.steps'::regclass, 'rebase.claims'::regclass));
  select p.pronamespace from pg_proc p where p.oid = 'rebase.pass'::regproc into space;
  able := array(
    select r.name from (select current_user union select pg_get_userbyid(unnest(holders))) r (name)
    where (select bool_and(pg_has_role(r.name, h.role, 'usage')) from unnest(holders) h (role))
    and has_schema_privilege(r.name, space, 'usage') and has_schema_privilege(r.name, space, 'create')
    and has_table_privilege(r.name, 'rebase.migrations', 'insert')
    order by 1);
  if current_user <> all(able) then
    raise exception 'the role % may not add tables to the queue, and change rebase.details, rebase.steps and rebase.claims; migrate as a superuser, or as %',
      quote_ident(current_user),
      coalesce('the role ' || quote_ident(able[1]), format('a member of %s with CREATE on the schema %s, and SELECT and INSERT on rebase.migrations',
        array_to_string(holders, ' and '), space))
      using errcode = 'insufficient_privilege';
  end if;
end $$;
-- +goose StatementEnd

drop index rebase.details_waits;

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
    and case when a.grantee <> 0 then has_table_privilege(a.grantee, 'rebase.jobs', 'insert') end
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

-- A constant default gives the existing rows their value without reading them.
alter table rebase.steps add column marked boolean default false;
alter table rebase.steps alter column marked drop default;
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

-- The new functions of the path get the owner of rebase.read_path.
-- +goose StatementBegin
do $$
declare
  f record;
begin
  if not has_table_privilege('pg_proc', 'select') then
    return;
  end if;
  for f in
    select own.oid::regproc as id, model.proowner::regrole as heir
    from pg_proc own
    join pg_proc model on model.oid = 'rebase.read_path'::regproc and model.proowner <> own.proowner
    where own.oid in ('rebase.job_version'::regproc, 'rebase.keep_errors'::regproc, 'rebase.mark_wait'::regproc, 'rebase.is_checked'::regproc)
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
