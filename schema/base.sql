-- The schema and its version. All objects of rebase are in the schema "rebase".

-- "if not exists" needs CREATE on the database, even if an administrator has already made the schema.
do $$ begin
  if pg_catalog.to_regnamespace('rebase') is null then
    create schema rebase;
  end if;
end $$;

-- One row for each migration that has been applied.
create table rebase.migrations (
  version    integer primary key,
  -- The oldest binary, by the newest migration that it knows, that can work on this version.
  min_reader integer not null,
  applied_at timestamptz not null default statement_timestamp()
);

-- Gives each role the privileges on a new table that it has on an older one, so that roles need no new grants. Only
-- migrations call it.
create or replace function rebase.copy_grants(source regclass, target regclass) returns void
  language plpgsql
  set search_path = pg_catalog, pg_temp
as $$
declare
  g record;
begin
  for g in
    select a.privilege_type, case when a.grantee = 0 then 'public' else a.grantee::regrole::text end as role
    from pg_class c
    cross join lateral aclexplode(c.relacl) a
    where c.oid = source and a.grantee <> c.relowner and a.privilege_type in ('SELECT', 'INSERT', 'UPDATE', 'DELETE')
  loop
    execute format('grant %s on %s to %s', g.privilege_type, target, g.role);
  end loop;
end
$$;
revoke all on function rebase.copy_grants from public;
