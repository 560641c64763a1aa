-- The name of this database in a cluster. Only package cluster uses it; see cluster/identity.go.

-- No row, or one. A standby, a dump and a snapshot carry the row with them, so a copy has the id and the name of its
-- original.
create table rebase.node (
  single  boolean primary key default true check (single),
  id      uuid not null default gen_random_uuid(),
  name    text not null,
  copy_as text -- under this name, the database was found to be a copy
);
grant select on rebase.node to public;
