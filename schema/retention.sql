-- Retention belongs to the queue, because each worker deletes the old jobs of all tasks.

-- The Retention that a worker has set. If there is no row, the defaults apply. A negative time keeps jobs indefinitely.
create table rebase.retention_policy (
  single    boolean primary key default true check (single),
  succeeded interval not null,
  failed    interval not null,
  archive   boolean not null
);
