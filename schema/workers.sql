-- The workers, their claims, and the counts of their work. The statements that claim jobs and record results are in Go.

-- One row for each claim statement. The row is deleted when the last of its jobs has ended. The reaper reads this small table, so
-- rebase.jobs needs no index of running jobs.
create table rebase.claims (
  token        bigint primary key,
  locked_until timestamptz not null,
  lease        interval not null,
  worker       text not null,
  ids          bigint[] not null,
  made         xid8 not null default pg_current_xact_id(), -- see floors.sql
  tasks        text[] collate "C", -- of the jobs; null if unknown, as in the rows of older workers
  lanes        text[] collate "C"  -- of the jobs; null if unknown. Only counted claims store them.
) with (fillfactor = 50, autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 500, autovacuum_vacuum_cost_delay = 0);

-- Lists of ids do not compress well, and the attempt took a tenth of a claim's time.
alter table rebase.claims alter column ids set storage external;

create index claims_made on rebase.claims (made);

-- Returns the ctids of the claims that may have jobs of the task in one of the lanes, or in any lane if "lanes" is null. Each task has its
-- own floor, so that the long jobs of other tasks do not hold it down. New rows fill the gaps of the table, so only a bitmap scan of
-- claims_made reads each page once.
create or replace function rebase.claims_of(task text, lanes text[]) returns tid[]
  language plpgsql stable
  set search_path = pg_catalog, pg_temp
  set enable_seqscan = off set enable_indexscan = off set enable_bitmapscan = on set jit = off
as $$
declare
  name constant text := encode(sha256(convert_to(task, 'UTF8')), 'hex');
  floor constant xid8 := rebase.floor(name);
  first xid8; places tid[];
begin
  select min(k.made), array_agg(k.ctid) filter (where (k.lanes && claims_of.lanes collate "C") is not false)
  from rebase.claims k
  where k.made >= floor and (task collate "C" = any(k.tasks)) is not false
  into first, places;
  perform rebase.set_floor(name, least(first, pg_snapshot_xmin(pg_current_snapshot())));
  return coalesce(places, '{}');
end
$$;
grant execute on function rebase.claims_of to public;

-- One row for each live worker.
create table rebase.workers (
  id          text primary key,
  host        text not null,
  tasks       text[] collate "C" not null,
  concurrency integer not null,
  lease       interval not null,
  started_at  timestamptz not null default now(),
  seen_at     timestamptz not null default now(),
  -- The limits of each task that has its own: {"task": {"slots": 2, "lane": 1}}.
  limits      jsonb not null default '{}',
  -- The counts of its work since its start, and its present state.
  counters    jsonb not null default '{}'
) with (fillfactor = 50);

-- Counts that outlive their workers: one row for each hour and name.
create table rebase.counters (
  hour  timestamptz not null,
  name  text collate "C" not null,
  value bigint not null,
  primary key (hour, name)
);

-- Moves the counts of hours that began more than two days ago into one row for each name, whose hour is the year 1970. It is a trigger, so
-- that workers of all releases cause it.
create or replace function rebase.fold_counters() returns trigger
  language plpgsql
  set search_path = pg_catalog, pg_temp
as $$
begin
  -- Buckets of sleeping workers have the numbers 0 to 15. If another session is folding, a later insert
  -- does the rest. No session waits for this lock, so there is no deadlock.
  if pg_try_advisory_xact_lock(7236, 16) then
    with past as (
      delete from rebase.counters c
      where c.hour > '1970-01-01 00:00Z' and c.hour < statement_timestamp() - interval '2 days'
      returning c.name, c.value
    )
    insert into rebase.counters as c (hour, name, value)
    select '1970-01-01 00:00Z', past.name, sum(past.value)
    from past
    group by past.name
    on conflict (hour, name) do update
    set value = c.value + excluded.value;
  end if;
  return null;
end
$$;

-- The function's own insert has depth 1.
create or replace trigger fold after insert on rebase.counters
  for each statement when (pg_trigger_depth() = 0) execute function rebase.fold_counters();

-- The work on each task, for charts. The rows of a task are two rings, of 60 minutes and of 48 half hours: a new period replaces the
-- old one in its slot. No index contains a column that changes, so updates stay within their pages.
create table rebase.activity (
  span         integer,     -- the length of the period, in seconds
  task         text collate "C",
  slot         integer,
  start        timestamptz not null,
  runs         bigint not null, -- with any outcome
  succeeded    bigint not null,
  retried      bigint not null, -- failed attempts that another one follows
  dead         bigint not null,
  waited       double precision not null, -- in seconds, over all runs
  ran          double precision not null,
  longest_wait double precision not null,
  longest_run  double precision not null,
  primary key (span, task, slot)
) with (fillfactor = 70, autovacuum_vacuum_scale_factor = 0.05, autovacuum_vacuum_threshold = 500);
