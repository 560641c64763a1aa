-- What the check of the path, TaskOptions.Version and Job.Patched need from the database. path.go, kept.go and
-- version.go in internal/worker/journal have their rules, and steps.sql the table.
--
-- A run must reach the job's latest wait before it begins anything new. Three facts prevent a false stop:
--   failed     A step that is running or has snoozed has no value, so it would look new in each run. If the handler begins a
--              wait, a row of the kind failed records the step's name. The other functions ignore that kind. Workers of
--              schema versions 32 and 33 also record failed steps, and set kept. The column error then has a Failure of
--              package details, and later runs get that failure without a call.
--   skippable  After an edit or a retry, the job can take another branch, and need not reach the rows of the old one.
--   marked     The rows of schema version 31 record failed steps only for some tasks, and the other jobs need not have
--              one path. So a run that checks the path marks its waits; see rebase.is_checked. The outcome of a child
--              and a patch count as waits.
--
-- A row of the kind code with the name '' has the job's version. Whatever deletes all steps of a job also deletes that
-- row. The history of a replaced job still shows the runs of its old payload, so rebase.apply_keys then leaves a row of
-- the kind reset with their number.
--
-- A stopped job stays pending, and tries again every few minutes. Each stop sets details.stopped_at, so the verdict finds
-- the job by details_stopped. Nothing clears the column: the job's history shows whether it is still stopped.

-- Returns all rows of a job but its signals. A value of more than "largest" bytes is null. size is null if there is no
-- value, and "remaining" is the number of microseconds until the next try.
--
-- "call" is the call that has stored the row. That of a child's open wait is Child. In rows of schema version 29, the
-- step of a Start looks like any other step. The kinds failed, code and reset get the call "tolerated". Of these, only
-- code and reset have a value or an empty name.
create or replace function rebase.read_path(of_job bigint, largest integer)
  returns table (waits boolean, name text, n bigint, value text, size integer, tries integer, error text, kept boolean, remaining bigint,
    at timestamptz, call text, skippable boolean)
  language plpgsql stable
  set search_path = pg_catalog, pg_temp
  set enable_seqscan = off set jit = off
as $$
begin
  return query
  select e.kind = 'wait', e.name collate "default", e.n, case when s.bytes <= largest then e.value::text end, s.bytes, e.tries, e.error, e.kept,
    (case when e.kind = 'try' then extract(epoch from e.deadline - statement_timestamp()) * 1000000 end)::bigint,
    e.at,
    case
      when e.kind in ('code', 'failed', 'reset') then 'tolerated'
      when e.kind <> 'wait' then (case when e.children is null then 'Step' else 'Start' end)
      when w.kind = 'children' then 'Await'
      else initcap(w.kind)
    end,
    e.skippable is true
  from rebase.steps e
  cross join lateral (select coalesce(e.size, octet_length(e.value::text)) offset 0) s (bytes)
  cross join lateral rebase.wait_of(e.name, e.sleeps, e.deadline, e.signals, e.children) w
  where e.job = of_job and e.kind <> 'signal';
end
$$;
grant execute on function rebase.read_path to public;

-- Stores a row of the kind failed for each of these steps, for the attempt with the token.
create or replace function rebase.tolerate(job bigint, token bigint, names text[]) returns void
  language plpgsql
  set search_path = pg_catalog, pg_temp
  set enable_seqscan = off set jit = off
as $$
begin
  perform rebase.hold_job(job, token, false);
  insert into rebase.steps (job, kind, name) select tolerate.job, 'failed', unnest(names) on conflict do nothing;
end
$$;
grant execute on function rebase.tolerate to public;

-- Stores the Version of the code that begins the job, or that stores the step of a patch, for the attempt with the token.
-- The name is '' or that of the step.
create or replace function rebase.store_version(job bigint, token bigint, name text, version integer) returns void
  language plpgsql
  set search_path = pg_catalog, pg_temp
  set enable_seqscan = off set jit = off
as $$
#variable_conflict use_column
begin
  perform rebase.hold_job(store_version.job, token, false);
  insert into rebase.steps (job, kind, name, value) values (store_version.job, 'code', store_version.name, to_json(version))
  on conflict (job, kind, name, n) do update set value = excluded.value;
end
$$;
grant execute on function rebase.store_version to public;

-- Reports whether code with a Version has run the job. As a subquery, it would make each claim 3% more expensive.
create or replace function rebase.has_version(job bigint) returns boolean
  language plpgsql stable
  set search_path = pg_catalog, pg_temp
  set enable_seqscan = off set jit = off
as $$
begin
  return exists (select from rebase.steps s where s.job = has_version.job and s.kind = 'code');
end
$$;
grant execute on function rebase.has_version to public;

-- Returns the version of a job. It is null if the job has not begun, so that it will get the Version of its next worker.
-- A caller whose code has a Version, and has claimed the job, sets before_latest_run.
--
-- Code with a Version stores it before the handler starts. So a job without that row has begun only if code without a
-- Version may have started its handler, and then it has version 0. Its steps show that, or a run in its history. A run
-- without an entry has succeeded, has not started, or has stored a wait. These runs do not count:
--   * Those up to a success or a reset, after which the job starts from the beginning.
--   * Those up to an entry with the member "unbegun". The recorder and the reaper add it to a run of code with a Version
--     if this function still returns null. So the latest such entry replaces all earlier ones, which may be dropped.
--   * Those of a worker whose row reports a Version. This covers the entries of operators, and those of schema
--     version 31, for as long as that row exists.
--
-- Users can change the history, so only numbers are cast.
create or replace function rebase.job_version(job bigint, before_latest_run boolean default false) returns integer
  language plpgsql stable strict
  set search_path = pg_catalog, pg_temp
  set enable_seqscan = off set jit = off
as $$
declare
  stored integer;
begin
  select s.value::text::integer from rebase.steps s where s.job = job_version.job and s.kind = 'code' and s.name = '' into stored;
  if found then
    return stored;
  end if;
  if exists (select from rebase.steps s where s.job = job_version.job and s.kind in ('failed', 'step', 'try', 'wait')) then
    return 0;
  end if;
  return (
    with j as materialized (
      select p.task, p.runs, p.status, p.locked_by, p.detailed, case when jsonb_typeof(p.history) = 'array' then p.history end as history
      from rebase.jobs p
      where p.id = job_version.job
    ), entries as materialized (
      select h.entry, h.entry ->> 'outcome' as outcome, h.entry ->> 'worker' as worker, (h.entry -> 'run')::numeric as run,
        h.place = 1 and jsonb_array_length(j.history) >= 20 as follows_dropped
      from j, jsonb_array_elements(j.history) with ordinality h (entry, place)
      where jsonb_typeof(h.entry -> 'run') = 'number'
      union all
      select '{}', 'running', j.locked_by, j.runs, false from j where j.status = 'running'
    )
    select 0
    from j, entries e
    where e.run > greatest(0,
      (select max(x.run) from entries x where x.outcome in ('succeeded', 'marked') or x.entry ? 'unbegun'),
      (select max(s.n) from rebase.steps s where s.job = job_version.job and s.kind = 'reset'))
    and (e.run < j.runs or not before_latest_run)
    and case
      when e.follows_dropped then true
      when e.outcome = 'broken' then false
      when e.outcome = 'released' and e.entry ->> 'started_at' is null then false
      when e.outcome = 'edited' then j.detailed is not null -- the edit may have deleted a wait, whose run has no entry
      else not exists (select from rebase.workers w where w.id = e.worker and w.limits -> j.task ? 'version')
    end
    limit 1);
end
$$;
grant execute on function rebase.job_version to public;

-- Sets or clears kept for these tolerated steps. Only workers of schema versions 32 and 33 call it.
create or replace function rebase.keep_errors(job bigint, names text[], keeps boolean) returns void
  language plpgsql
  set search_path = pg_catalog, pg_temp
  set enable_seqscan = off set jit = off
as $$
begin
  update rebase.steps e set kept = keeps where e.job = keep_errors.job and e.kind = 'failed' and e.name = any(names);
end
$$;
grant execute on function rebase.keep_errors to public;

-- Marks the wait that the calling statement has just inserted. The functions that insert it cannot, because runs of
-- unchecked jobs also call them.
create or replace function rebase.mark_wait(job bigint, name text, nth bigint) returns void
  language plpgsql
  set search_path = pg_catalog, pg_temp
  set enable_seqscan = off set jit = off
as $$
begin
  update rebase.steps e set marked = true
  where e.job = mark_wait.job and e.kind in ('step', 'try', 'wait') and e.name = mark_wait.name and e.n = nth and e.at = statement_timestamp();
end
$$;
grant execute on function rebase.mark_wait to public;

-- Reports whether a run compares its calls with the job's path. That is so in three cases:
--   All waits of the job are marked.
--   The job has a Version, and its unmarked waits precede migration 32.
--   The job has stopped, except while it was unchecked. So a stop of schema version 31 stays in force.
-- The last two are derived here, so the migration reads no row.
create or replace function rebase.is_checked(of_job bigint) returns boolean
  language plpgsql stable
  set search_path = pg_catalog, pg_temp
  set enable_seqscan = off set jit = off
as $$
declare
  all_earlier boolean; versioned boolean;
begin
  select bool_and(e.marked is false) filter (where e.kind = 'wait' or e.kind in ('step', 'try') and e.name like any(array['result of %', 'patched: %'])),
    bool_or(case when e.kind = 'code' and e.name = '' then e.value::text <> '0' end)
  from rebase.steps e
  where e.job = of_job and e.marked is not true into all_earlier, versioned;
  if all_earlier is null or all_earlier and versioned then
    return true;
  end if;
  return exists (select from rebase.details d where d.id = of_job and d.stopped_at is not null and d.stopped_unchecked is not true);
end
$$;
grant execute on function rebase.is_checked to public;
