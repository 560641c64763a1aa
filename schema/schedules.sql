-- Schedules. Workers fire them with the statements of internal/upkeep/schedules.

-- The job that a schedule enqueues, and the time of its next firing.
create table rebase.schedules (
  id              text collate "C" primary key,
  task            text collate "C" not null,
  cron            text not null,
  zone            text not null,
  -- The next slot, and the time of its firing: the slot plus the schedule's offset within its window.
  next_slot       timestamptz,
  next_run_at     timestamptz,
  last_slot       timestamptz,
  lane            text collate "C" not null default '',
  payload         jsonb not null default 'null',
  meta            jsonb,
  max_attempts    integer not null default 3,
  run_offset      interval not null default '0',
  spread          interval not null default '0',
  catch_up        integer not null default 1,
  no_overlap      boolean not null default false,
  paused          boolean not null default false,
  missed          bigint not null default 0,
  error           text,
  -- The schedule is declared in code. Only workers that declare it fire it.
  declared        boolean not null default false,
  declared_by     text,
  -- Changes with every edit, so that a firing computed from an older one does nothing.
  version         bigint not null default 1,
  -- How far ahead next_run_at was when it was computed: if it is much further away, the
  -- clock was set back.
  ahead           interval not null default '0',
  last_job        bigint,
  created_at      timestamptz not null default statement_timestamp(),
  updated_at      timestamptz not null default statement_timestamp(),
  expires_in      interval, -- of each job, from the time at which its slot fires; null if the jobs do not expire
  constraint schedules_names check (octet_length(id) between 1 and 200 and octet_length(task) between 1 and 255 and octet_length(lane) <= 255),
  constraint schedules_attempts check (max_attempts >= 1),
  constraint schedules_times check (isfinite(next_slot) and isfinite(next_run_at))
) with (fillfactor = 70);

create index schedules_next on rebase.schedules (next_run_at) where not paused and error is null;

-- The slots that have fired. They are stored apart from the jobs, so that no slot fires twice, even if its job is
-- deleted or the clock is set back.
create table rebase.schedule_slots (
  schedule_id text collate "C",
  slot        timestamptz,
  fired_at    timestamptz not null default statement_timestamp(),
  primary key (schedule_id, slot)
);

-- For pruning.
create index schedule_slots_fired on rebase.schedule_slots (fired_at);
