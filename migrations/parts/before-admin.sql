-- These weaker locks first wait for a vacuum, and block no job.
do $$ begin lock table rebase.jobs, rebase.conditions in share update exclusive mode; end $$;

-- This locks rebase.jobs until the commit, also against readers. Writers lock that table before the others, so it comes first. A weaker lock
-- that is raised later could deadlock with a transaction that reads a job and then enqueues one.
alter trigger rebase_changed on rebase.jobs rename to z_rebase_changed;
alter trigger rebase_unparked on rebase.jobs rename to z_rebase_unparked;

alter table rebase.conditions add column any_outcome boolean not null default false;

create table rebase.repairs (
  one        boolean primary key default true,
  after      bigint,
  checked_at timestamptz not null
);
