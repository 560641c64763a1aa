-- Pauses, limits and rates. The claim statements in Go apply them.

-- Tasks that no worker claims until they are resumed. Workers of all releases obey this table.
create table rebase.paused (
  task      text collate "C" primary key,
  paused_at timestamptz not null default now()
);

-- Limits that change at run time. The lane '' is the task itself. Claims only read this table, so an operator's open
-- transaction stops no claim.
create table rebase.limits (
  task       text collate "C",
  lane       text collate "C" default '',
  slots      integer check (slots > 0),
  -- The rate: how many jobs may begin in which time, and how many of them at the same time.
  jobs       integer check (jobs > 0),
  per        interval check (per > '0'),
  burst      integer check (burst > 0),
  paused     boolean not null default false,
  held_until timestamptz, -- a handler has returned RateLimited, and no job starts before this time
  reason     text,
  updated_at timestamptz not null default statement_timestamp(),
  primary key (task, lane),
  check ((jobs is null) = (per is null))
);

-- One probe shows whether the claims of a task must count, however many of its lanes are paused.
create index limits_counted on rebase.limits (task) where slots is not null or jobs is not null;
-- One probe shows whether a handler of the task has returned RateLimited lately.
create index limits_held on rebase.limits (task, held_until) where held_until is not null;

-- How much of their rates the tasks have used. Only claims write this table. A bucket is the time at which it is full
-- again. A bucket without a row is full. A task with batches can save further tokens after that time.
create table rebase.buckets (
  task    text collate "C" primary key,
  full_at timestamptz not null
) with (fillfactor = 50, autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 500, autovacuum_vacuum_cost_delay = 0);

-- The buckets of rates that apply to each lane.
create table rebase.lane_buckets (
  task    text collate "C",
  lane    text collate "C",
  full_at timestamptz not null,
  primary key (task, lane)
) with (fillfactor = 50, autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 500, autovacuum_vacuum_cost_delay = 0);
