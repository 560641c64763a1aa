-- +goose StatementBegin
-- Existing roles get the privileges that the manual lists for new ones. A worker no longer relies on grants to public. A role that only
-- enqueues loses the privileges with which it could forge the steps, the checkpoint or the result of another job.
do $$
declare
  g record;
begin
  for g in
    select case when a.grantee = 0 then 'public' else a.grantee::regrole::text end as role, c.relname,
      coalesce(r.rolname, 'public') as name
    from pg_class c
    cross join lateral aclexplode(c.relacl) a
    left join pg_roles r on r.oid = a.grantee
    where c.oid in ('rebase.claims'::regclass, 'rebase.steps'::regclass, 'rebase.details'::regclass)
    and a.privilege_type = 'INSERT' and a.grantee <> c.relowner
  loop
    if g.relname = 'claims' then
      execute format('grant select on rebase.nudges, rebase.dependencies to %1$s; grant update on rebase.subscriptions to %1$s', g.role);
    elsif g.relname = 'steps' and not has_table_privilege(g.name, 'rebase.steps', 'update') then
      execute format('revoke insert on rebase.steps from %s', g.role);
    elsif g.relname = 'details' and not has_table_privilege(g.name, 'rebase.details', 'update') and not has_table_privilege(g.name, 'rebase.jobs', 'update') then
      execute format('revoke insert on rebase.details from %1$s; grant insert (id, parent, waits) on rebase.details to %1$s', g.role);
    end if;
  end loop;
end
$$;
-- +goose StatementEnd
