-- The failures of steps that have tries of their own. steps.sql has the table, and the rules for these functions.
--
-- After its last try, a step has failed, and all runs take the branch for that failure. A retry of the job deletes the
-- failure, unless that branch may have had an effect. The effect of a step comes before its value is stored, so the
-- attempt marks the failure as kept before it begins the next step.

-- Stores that the nth try of a step has failed, and adds it to the job's history. The next try is due after the delay.
-- If the delay is null, the step has failed.
create or replace function rebase.fail_try(job bigint, token bigint, name text, nth integer, error text, took interval, delay interval) returns void
  language plpgsql
  set search_path = pg_catalog, pg_temp
  set enable_seqscan = off set jit = off
as $$
#variable_conflict use_column
begin
  perform rebase.hold_job(fail_try.job, token, false);
  insert into rebase.steps (job, kind, name, tries, error, deadline)
  values (fail_try.job, 'try', fail_try.name, nth, fail_try.error, statement_timestamp() + delay)
  on conflict (job, kind, name, n) do update set at = excluded.at, tries = excluded.tries, error = excluded.error, deadline = excluded.deadline;
  update rebase.jobs j
  set last_error = fail_try.error,
    history = (case when jsonb_typeof(j.history) is distinct from 'array' then '[]' when jsonb_array_length(j.history) >= 20 then j.history - 0 else j.history end) ||
      jsonb_build_object('attempt', j.attempts, 'run', j.runs, 'started_at', statement_timestamp() - took, 'ended_at', statement_timestamp(),
        'worker', j.locked_by, 'outcome', 'tried', 'error', left(fail_try.error, 500), 'step', fail_try.name)
  where j.id = fail_try.job;
end
$$;
grant execute on function rebase.fail_try to public;

-- Marks the failures of these steps as kept. If a failover has lost one of them, the attempt must not act on it.
create or replace function rebase.keep_failures(job bigint, token bigint, names text[]) returns void
  language plpgsql
  set search_path = pg_catalog, pg_temp
  set enable_seqscan = off set jit = off
as $$
declare
  marked integer;
begin
  perform rebase.hold_job(job, token, false);
  update rebase.steps e set kept = true where e.job = keep_failures.job and e.kind = 'try' and e.name = any(names) and e.deadline is null;
  get diagnostics marked = row_count;
  if marked < cardinality(names) then
    raise exception 'job % has lost the failure of a step', job using errcode = 'RB001';
  end if;
end
$$;
grant execute on function rebase.keep_failures to public;

-- Returns the steps, tries and waits of a job with which it can have reacted to a failure. To await a child has no effect,
-- so neither that wait nor the child's outcome counts.
create or replace function rebase.acts(of_job bigint) returns table (kind text, name text, at timestamptz)
  language plpgsql stable
  set search_path = pg_catalog, pg_temp
  set enable_seqscan = off set jit = off set plan_cache_mode = force_generic_plan
as $$
begin
  return query
  select e.kind collate "default", e.name collate "default", e.at
  from rebase.steps e
  cross join lateral rebase.wait_of(e.name, e.sleeps, e.deadline, e.signals, e.children) w
  where e.job = of_job and e.kind in ('step', 'try', 'wait') and case
    when e.kind = 'wait' then w.kind <> 'child'
    when starts_with(e.name, 'result of ') then (
      select s.children is not null or case when s.size <= 18 and s.value::text ~ '^[0-9]+$' then
        (select d.parent = of_job from rebase.details d where d.id = s.value::text::bigint) end
      from rebase.steps s
      where s.job = of_job and s.kind = 'step' and s.name = substr(e.name, 11) and s.n = 0) is not true
    else true end;
end
$$;
grant execute on function rebase.acts to public;

-- Gives new tries to the steps of a job that is retried; see rebase.reopen. A failure stays if it is kept, or if an act
-- is newer, because older rows can lack that mark. A step that has succeeded keeps the record of its tries.
--
-- The job can take another branch after such a step, so the newer rows become skippable.
create or replace function rebase.reset_tries(of_job bigint) returns void
  language plpgsql
as $$
declare
  acted timestamptz; oldest timestamptz;
begin
  if not exists (select from rebase.steps e where e.job = of_job and e.kind = 'try' and e.kept is null) then
    return;
  end if;
  select max(a.at) from rebase.acts(of_job) a where a.kind <> 'try' into acted;
  with gone as (
    delete from rebase.steps e
    where e.job = of_job and e.kind = 'try' and e.kept is null and case
      when e.deadline is null then (acted >= e.at) is not true
      else not exists (select from rebase.steps l where l.job = of_job and l.kind = 'step' and l.name = e.name) end
    returning e.at
  )
  select min(gone.at) from gone into oldest;
  update rebase.steps e set skippable = true where e.job = of_job and e.kind in ('step', 'try', 'wait') and e.at >= oldest;
end
$$;
revoke all on function rebase.reset_tries from public;
