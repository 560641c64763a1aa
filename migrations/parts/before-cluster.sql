create table rebase.node (
  single  boolean primary key default true check (single),
  id      uuid not null default gen_random_uuid(),
  name    text not null,
  copy_as text
);
grant select on rebase.node to public;
select rebase.copy_grants('rebase.workers', 'rebase.node');
