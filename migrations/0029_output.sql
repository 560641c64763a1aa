-- +goose Up
-- Handlers can write text that others read while the job runs.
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
    select p.proowner from pg_proc p where p.oid = 'rebase.pass'::regproc
    union
    select c.relowner from pg_class c where c.oid in ('rebase.jobs'::regclass, 'rebase.steps'::regclass));
  select p.pronamespace from pg_proc p where p.oid = 'rebase.pass'::regproc into space;
  able := array(
    select r.name from (select current_user union select pg_get_userbyid(unnest(holders))) r (name)
    where (select bool_and(pg_has_role(r.name, h.role, 'usage')) from unnest(holders) h (role))
    and has_schema_privilege(r.name, space, 'create') and has_table_privilege(r.name, 'rebase.migrations', 'insert')
    order by 1);
  if current_user <> all(able) then
    raise exception 'the role % may not add a table beside rebase.steps, and its triggers on rebase.jobs; migrate as a superuser, or as %',
      quote_ident(current_user),
      coalesce('the role ' || quote_ident(able[1]), format('a member of %s with CREATE on the schema %s, and SELECT and INSERT on rebase.migrations',
        array_to_string(holders, ' and '), space))
      using errcode = 'insufficient_privilege';
  end if;
end $$;
-- +goose StatementEnd

create table rebase.output (
  job      bigint,
  n        bigint,
  position bigint not null,
  at       timestamptz not null,
  run      integer not null,
  nth      integer not null,
  step     text not null,
  text     text not null,
  primary key (job, n)
) with (autovacuum_vacuum_scale_factor = 0.02, autovacuum_vacuum_threshold = 1000, autovacuum_vacuum_cost_delay = 1);

alter table rebase.output alter text set storage external;

-- +goose StatementBegin
create or replace function rebase.append_output(jobs bigint[], tasks text[], runs integer[], nths integer[], again boolean[],
  ages bigint[], skipped bigint[], steps text[], texts text[]) returns integer[]
  language plpgsql security definer
  set search_path = pg_catalog, pg_temp
  set enable_seqscan = off set enable_bitmapscan = off set jit = off set plan_cache_mode = force_generic_plan
as $$
declare
  p record; later integer[] := '{}';
  held boolean;   -- true if the job is locked by this call, false if the piece must wait, null if the job is gone
  last bigint; size bigint; stored integer;
begin
  -- as in rebase.pass
  if not has_table_privilege(coalesce(nullif(current_setting('role'), 'none'), session_user), 'rebase.jobs', 'update') then
    raise exception 'rebase.append_output needs the privilege to update rebase.jobs' using errcode = 'insufficient_privilege';
  end if;
  for p in
    select u.*, (u.job, u.run) is distinct from (jobs[u.i - 1], runs[u.i - 1]) as begins, u.job is distinct from jobs[u.i + 1] as ends
    from unnest(jobs, tasks, runs, nths, again, ages, skipped, steps, texts) with ordinality u (job, task, run, nth, again, age, skipped, step, text, i)
  loop
    if p.begins then
      select (select true from rebase.jobs x where x.id = p.job for key share skip locked) is not null
      from (select x.task, x.runs from rebase.jobs x where x.id = p.job limit 1) j
      where j.task = p.task and j.runs >= p.run into held;
      select coalesce(o.n, 0), coalesce(o.size, 0),
        coalesce((select x.nth from rebase.output x where p.again and x.job = p.job and x.run = p.run order by x.n desc limit 1), 0)
      from (select) one
      left join (select x.n, x.position + octet_length(x.text) as size from rebase.output x where x.job = p.job order by x.n desc limit 1) o on true
      into last, size, stored;
    end if;
    if held and p.nth > stored then
      -- Two runs that append at the same time choose the same n. So no piece is committed behind a follower's cursor.
      insert into rebase.output (job, n, position, at, run, nth, step, text)
      values (p.job, last + 1, size + p.skipped, statement_timestamp() - p.age * interval '1 microsecond', p.run, p.nth, p.step, p.text)
      on conflict do nothing;
      held := found;
      last := last + 1;
      size := size + p.skipped + octet_length(p.text);
    end if;
    if not held then
      later := later || p.i::integer;
    elsif held and p.ends and (size > 1048576 or last > 10000) then
      delete from rebase.output o
      where o.job = p.job and o.n < (
        select x.n from rebase.output x
        where x.job = p.job and x.n > last - 10000 and x.position + octet_length(x.text) > size - 1048576
        order by x.n limit 1);
    end if;
  end loop;
  return later;
end
$$;
-- +goose StatementEnd
grant execute on function rebase.append_output to public;

-- +goose StatementBegin
create or replace function rebase.delete_output() returns trigger
  language plpgsql security definer
  set search_path = pg_catalog, pg_temp
  set enable_seqscan = off set enable_bitmapscan = off set jit = off set plan_cache_mode = force_generic_plan
as $$
begin
  if tg_op = 'TRUNCATE' then
    delete from rebase.output; -- it cannot be truncated here if the statement also names it
  elsif pg_relation_size('rebase.output') > 0 then
    delete from rebase.output o
    where o.job = any(array(select j.id from deleted j where (select true from rebase.output x where x.job = j.id limit 1)));
  end if;
  return null;
end
$$;
-- +goose StatementEnd
revoke all on function rebase.delete_output from public;

-- A trigger locks its table until the commit, so triggers come last. This weaker lock first waits for a vacuum, and blocks no job.
do $$ begin lock table rebase.jobs in share update exclusive mode; end $$;
create or replace trigger rebase_output_deleted after delete on rebase.jobs
  referencing old table as deleted for each statement execute function rebase.delete_output();

-- A trigger locks its table until the commit, so triggers come last. This weaker lock first waits for a vacuum, and blocks no job.
do $$ begin lock table rebase.jobs in share update exclusive mode; end $$;
create or replace trigger rebase_output_truncated after truncate on rebase.jobs execute function rebase.delete_output();

-- The table gets the owner of rebase.steps, and the functions that of rebase.pass. Each role that may read payloads and
-- steps may read output.
-- +goose StatementBegin
do $$
declare
  heir    regrole := (select c.relowner from pg_class c where c.oid = 'rebase.steps'::regclass);
  definer regrole := heir;
  reader  oid;
begin
  if has_table_privilege('pg_proc', 'select') then
    definer := (select p.proowner from pg_proc p where p.oid = 'rebase.pass'::regproc);
  end if;
  for reader in
    select a.grantee from pg_class c cross join lateral aclexplode(c.relacl) a
    where c.oid = 'rebase.steps'::regclass and a.privilege_type = 'SELECT' and a.grantee <> c.relowner
  loop
    if reader = 0 and has_column_privilege('public', 'rebase.jobs', 'payload', 'select') then
      grant select on rebase.output to public;
    elsif reader <> 0 and has_column_privilege(reader, 'rebase.jobs', 'payload', 'select') then
      execute format('grant select on rebase.output to %s', reader::regrole);
    end if;
  end loop;
  if pg_get_userbyid(heir) <> current_user then
    begin
      execute format('alter table rebase.output owner to %s', heir);
    exception when insufficient_privilege then -- the migrating role may not become the owner, or the owner may not create objects
      execute format('grant all on rebase.output to %s', heir);
    end;
  end if;
  if definer <> heir then
    execute format('grant select, insert, delete on rebase.output to %s', definer);
  end if;
  if pg_get_userbyid(definer) <> current_user then
    begin
      execute format('alter function rebase.append_output owner to %s', definer);
      execute format('alter function rebase.delete_output owner to %s', definer);
    exception when insufficient_privilege then -- they run as the migrating role, which has the privileges of that owner
      execute format('grant execute on function rebase.append_output, rebase.delete_output to %s', definer);
    end;
  end if;
end $$;
-- +goose StatementEnd

insert into rebase.migrations (version, min_reader) values (29, 1);
