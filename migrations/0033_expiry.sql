-- +goose Up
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
    select c.relowner from pg_class c where c.oid = any('{rebase.jobs}'::regclass[])
    union
    select p.proowner from pg_proc p
    where p.oid = any('{}'::regproc[]));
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

-- Tables and indexes.

-- Functions and triggers.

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
    from (values
      (null::regproc, null::regproc)
    ) n (id, model)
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

insert into rebase.migrations (version, min_reader) values (33, 31);
