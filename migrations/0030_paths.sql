-- +goose Up
-- A retry repairs a parent that has only awaited further children, a pass finds the children of Start among many others,
-- and TaskOptions.Strict can compare a run with the stored steps. The files in schema/ explain these definitions.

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
    select p.proowner from pg_proc p
    where p.oid in ('rebase.reset_tries'::regproc, 'rebase.forget_steps'::regproc, 'rebase.journal'::regproc)
    union
    select c.relowner from pg_class c where c.oid in ('rebase.details'::regclass, 'rebase.steps'::regclass));
  select p.pronamespace from pg_proc p where p.oid = 'rebase.pass'::regproc into space;
  able := array(
    select r.name from (select current_user union select pg_get_userbyid(unnest(holders))) r (name)
    where (select bool_and(pg_has_role(r.name, h.role, 'usage')) from unnest(holders) h (role))
    and has_schema_privilege(r.name, space, 'create') and has_table_privilege(r.name, 'rebase.migrations', 'insert')
    order by 1);
  if current_user <> all(able) then
    raise exception 'the role % may not change rebase.steps, rebase.details and the functions of steps; migrate as a superuser, or as %',
      quote_ident(current_user),
      coalesce('the role ' || quote_ident(able[1]), format('a member of %s with CREATE on the schema %s, and SELECT and INSERT on rebase.migrations',
        array_to_string(holders, ' and '), space))
      using errcode = 'insufficient_privilege';
  end if;
end $$;
-- +goose StatementEnd

alter table rebase.details add column stopped_at timestamptz;
alter table rebase.steps add column skippable boolean;
create index details_started on rebase.details (parent, id) where started and not ended;
create index details_stopped on rebase.details (stopped_at) where stopped_at is not null;

-- +goose StatementBegin
create or replace function rebase.acts(of_job bigint) returns table (kind text, name text, at timestamptz)
  language plpgsql stable
  set search_path = pg_catalog, pg_temp
  set enable_seqscan = off set jit = off
as $$
begin
  return query
  select e.kind collate "default", e.name collate "default", e.at
  from rebase.steps e
  where e.job = of_job and e.kind > 'signal' and case
    when e.kind = 'wait' then e.children is null or e.deadline is not null
    when starts_with(e.name, 'result of ') then (
      select s.children is not null or case when s.size <= 18 and s.value::text ~ '^[0-9]+$' then
        (select d.parent = of_job from rebase.details d where d.id = s.value::text::bigint) end
      from rebase.steps s
      where s.job = of_job and s.kind = 'step' and s.name = substr(e.name, 11) and s.n = 0) is not true
    else true end;
end
$$;
-- +goose StatementEnd
grant execute on function rebase.acts to public;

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
  update rebase.steps e set skippable = true where e.job = of_job and e.kind > 'signal' and e.at >= oldest;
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
      when e.kind = 'failed' then 'tolerated'
      when e.kind <> 'wait' then (case when e.children is null then 'Step' else 'Start' end)
      when e.children is null then (case when e.sleeps then 'Sleep' else 'Await' end)
      when e.deadline is null then 'Child'
      else 'Select'
    end,
    e.skippable is true
  from rebase.steps e
  cross join lateral (select coalesce(e.size, octet_length(e.value::text)) offset 0) s (bytes)
  where e.job = of_job and e.kind <> 'signal';
end
$$;
-- +goose StatementEnd
grant execute on function rebase.read_path to public;

-- +goose StatementBegin
create or replace function rebase.tolerate(job bigint, token bigint, names text[]) returns void
  language plpgsql
  set search_path = pg_catalog, pg_temp
  set enable_seqscan = off set jit = off
as $$
begin
  perform rebase.hold_job(job, token, false);
  insert into rebase.steps (job, kind, name) select tolerate.job, 'failed', unnest(names) on conflict do nothing;
end
$$;
-- +goose StatementEnd
grant execute on function rebase.tolerate to public;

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
  update rebase.steps e set skippable = true where e.job = forget_steps.job and e.kind > 'signal' and e.skippable is null;
  update rebase.conditions c set awaits = null where c.id = job and c.awaits = any(names) and c.due = its_run_at;
  waited := found;
end
$$;
-- +goose StatementEnd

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
    from (values ('rebase.acts'::regproc, 'rebase.reset_tries'::regproc), ('rebase.read_path', 'rebase.journal'),
      ('rebase.tolerate', 'rebase.keep_failures')) n (id, model)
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

insert into rebase.migrations (version, min_reader) values (30, 1);
