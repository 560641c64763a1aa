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
  holders := array(select c.relowner from pg_class c where c.oid = 'rebase.details'::regclass);
  select p.pronamespace from pg_proc p where p.oid = 'rebase.pass'::regproc into space;
  able := array(
    select r.name from (select current_user union select pg_get_userbyid(unnest(holders))) r (name)
    where (select bool_and(pg_has_role(r.name, h.role, 'usage')) from unnest(holders) h (role))
    and has_schema_privilege(r.name, space, 'usage') and has_schema_privilege(r.name, space, 'create')
    and has_table_privilege(r.name, 'rebase.migrations', 'insert')
    order by 1);
  if current_user <> all(able) then
    raise exception 'the role % may not add tables to the queue, and drop an index of rebase.details; migrate as a superuser, or as %',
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

insert into rebase.migrations (version, min_reader) values (32, 31);
