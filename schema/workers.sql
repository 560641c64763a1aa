-- The workers, their claims, and the counts of their work. The statements that claim jobs and record results are in Go.

-- One row for each claim statement. The row is deleted when the last of its jobs has ended. The reaper reads this small
-- table, so rebase.jobs needs no index of running jobs.
create table rebase.claims (
  token        bigint primary key,
  locked_until timestamptz not null,
  lease        interval not null,
  worker       text not null,
  ids          bigint[] not null,
  made         xid8 not null default pg_current_xact_id(), -- see floors.sql
  tasks        text[] collate "C", -- of the jobs; null if unknown, as in the rows of old schema versions
  lanes        text[] collate "C", -- of the jobs; null if unknown. Only counted claims store them.
  versioned    text[] collate "C", -- the tasks for which the worker has a Version; null if there is none. See path.sql.
  ending       boolean not null default false -- the worker is shutting down, so its death is no crash
) with (fillfactor = 50, autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 500, autovacuum_vacuum_cost_delay = 0);

-- Lists of ids do not compress well, and the attempt took a tenth of a claim's time.
alter table rebase.claims alter column ids set storage external;

create index claims_made on rebase.claims (made);

-- Returns the ctids of the claims that may have jobs of the task in one of the lanes, or in any lane if "lanes" is
-- null. Each task has its own floor, so that the long jobs of other tasks do not hold it down. New rows fill the gaps
-- of the table, so only a bitmap scan of claims_made reads each page once.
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
  counters    jsonb not null default '{}',
  -- The following columns are null in rows of schema version 31.
  timeout     interval,           -- of the tasks that limits does not list; 0 if there is none
  uptime      interval,           -- for which its renewals have succeeded; null unless a reaper needs it
  slowed_by   text collate "C",   -- the task whose output delays its jobs
  schedules   text[] collate "C"  -- that it declares; null if they are too many
) with (fillfactor = 50);

-- Ends the leases of a dead worker, and returns the number of its jobs. Reapers of all releases derive their patience
-- from the column lease, so with 0 they wait for no renewal. The worker's row then also counts as dead. A restarted job
-- no longer waits for its old attempt; see moves.sql. mode is the NotifyMode.
create or replace function rebase.reclaim(worker text, ended timestamptz, mode integer) returns integer
  language plpgsql strict security definer
  set search_path = pg_catalog, pg_temp
  set enable_seqscan = off set jit = off
as $$
declare
  jobs integer;
begin
  perform rebase.require_operator();
  update rebase.claims k set locked_until = least(k.locked_until, ended), lease = '0'
  where k.token = any(array(
    select c.token from rebase.claims c where c.worker = reclaim.worker and c.lease <> '0' order by c.token for no key update));
  update rebase.workers w set lease = '0'
  where w.id = (select p.id from rebase.workers p where p.id = reclaim.worker and p.lease <> '0' for no key update skip locked);

  with listed as materialized (
    select k.token, unnest(k.ids) as id from rebase.claims k where k.worker = reclaim.worker
  ), restarted as (
    update rebase.jobs j
    set locked_until = null, run_at = greatest(now(), (jsonb_path_query_array(j.history, '$[*].due') ->> -1)::timestamptz)
    where j.id = any(array(
      select x.id from listed
      cross join lateral (
        select p.id from rebase.jobs p
        where p.id = listed.id and p.status = 'pending' and p.locked_until > now()
        and p.history @> jsonb_build_array(jsonb_build_object('fence', listed.token, 'run', p.runs))
        for no key update skip locked) x))
    returning rebase.wake(j.task, mode)
  )
  select count(*) + (select count(*) from restarted)
  from listed
  cross join lateral (select from rebase.jobs p where p.id = listed.id and p.fence = listed.token limit 1) running
  into jobs;
  return jobs;
end
$$;
grant execute on function rebase.reclaim to public;

-- Counts that outlive their workers: one row for each hour and name.
create table rebase.counters (
  hour  timestamptz not null,
  name  text collate "C" not null,
  value bigint not null,
  primary key (hour, name)
);

-- Moves the counts of hours that began more than two days ago into one row for each name, whose hour is the year 1970.
-- It is a trigger, so that workers of all releases cause it.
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

-- The work on each task, for charts. The rows of a task are two rings, of 60 minutes and of 48 half hours: a new period
-- replaces the old one in its slot. No index contains a column that changes, so updates stay within their pages.
create table rebase.activity (
  span         integer,     -- the length of the period, in seconds; 0 is for StartWithin, and -1 for rebase.note_lapses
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
