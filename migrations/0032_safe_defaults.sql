-- +goose Up
-- The queue stores its retention, and the dashboard gets a table for the presses of its buttons. The objects that only
-- workers before schema version 31 have used are dropped, so these workers refuse to start.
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
  holders := array(select distinct c.relowner from pg_class c where c.oid in ('rebase.details'::regclass, 'rebase.claims'::regclass));
  select p.pronamespace from pg_proc p where p.oid = 'rebase.pass'::regproc into space;
  able := array(
    select r.name from (select current_user union select pg_get_userbyid(unnest(holders))) r (name)
    where (select bool_and(pg_has_role(r.name, h.role, 'usage')) from unnest(holders) h (role))
    and has_schema_privilege(r.name, space, 'usage') and has_schema_privilege(r.name, space, 'create')
    and has_table_privilege(r.name, 'rebase.migrations', 'insert')
    order by 1);
  if current_user <> all(able) then
    raise exception 'the role % may not add tables to the queue, and change rebase.details and rebase.claims; migrate as a superuser, or as %',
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

-- rebase.job_version gets the owner of the function that it resembles.
-- +goose StatementBegin
do $$
declare
  heir regrole;
begin
  if not has_table_privilege('pg_proc', 'select') then
    return;
  end if;
  select p.proowner from pg_proc p where p.oid = 'rebase.read_path'::regproc into heir;
  if pg_get_userbyid(heir) <> current_user then
    execute format('alter function rebase.job_version owner to %s', heir);
  end if;
exception when insufficient_privilege then -- the migrating role may not become the owner, or the owner may not create objects
  execute format('grant execute on function rebase.job_version to %s', heir);
end $$;
-- +goose StatementEnd

insert into rebase.migrations (version, min_reader) values (32, 31);
