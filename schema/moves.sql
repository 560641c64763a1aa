-- Changing the run_at of a pending job. RunNow, Replace and Edit do that, in any release, and so can a user's own
-- statement. One trigger keeps three rules for all of them:
--
--   A job that is parked for Sequence or After stays parked.
--   A restarted job does not start before its old attempt has ended.
--   A job that waits only for the next try of a step makes that try at its new time.
--
-- Restart makes a running job pending while its handler still runs. The job keeps a locked_until, by which the
-- handler's context has certainly ended, and its run_at is at least that time. The wanted start is the last member
-- "due" in its history. When the worker has ended the attempt, it clears locked_until and moves the job to that start,
-- at least a second ahead; see internal/worker/recorder/restarted.go.

create or replace function rebase.moved() returns trigger
  language plpgsql security definer
  set search_path = pg_catalog, pg_temp
  set enable_seqscan = off set jit = off set plan_cache_mode = force_generic_plan
as $$
begin
  if old.run_at = '9999-12-31 00:00Z' and (select c.parked from rebase.conditions c where c.id = new.id) then
    update rebase.jobs j set run_at = old.run_at where j.id = new.id;
  elsif new.locked_until > statement_timestamp() and new.history @> jsonb_build_array(jsonb_build_object('outcome', 'restarted', 'run', new.runs)) then
    update rebase.jobs j
    set run_at = greatest(new.run_at, new.locked_until), history = jsonb_set(j.history, '{-1,due}', to_jsonb(new.run_at))
    where j.id = new.id and new.run_at <> new.locked_until; -- otherwise this update has fired the trigger
  elsif new.run_at < old.run_at and not exists (select from rebase.steps e where e.job = new.id and e.kind = 'wait' and e.value is null) then
    update rebase.steps e set deadline = least(e.deadline, new.run_at)
    where e.job = new.id and e.kind = 'try' and e.name = (
      select t.name from rebase.steps t
      where t.job = new.id and t.kind = 'try' and t.deadline is not null
      and not exists (select from rebase.steps s where s.job = t.job and s.kind = 'step' and s.name = t.name)
      order by t.deadline limit 1);
  end if;
  return null;
end
$$;
revoke all on function rebase.moved from public;

-- Results, and the worker that has ended a restarted attempt, clear locked_until. rebase.release sets rebase.releasing.
-- The name is late for the same reason as that of z_rebase_changed.
create or replace trigger z_rebase_unparked after update of run_at on rebase.jobs
  for each row when ((new.locked_until is not null or new.detailed and old.locked_until is null) and old.finished_at is null
    and new.run_at <> old.run_at and current_setting('rebase.releasing', true) is distinct from 'true')
  execute function rebase.moved();

-- Stores the earliest start of a job that waits for other jobs, and reports whether the job is parked. Edit calls it
-- under the job's lock. A dead letter with children also gets the row, because a retry can park it; see rebase.reopen.
create or replace function rebase.set_due(job bigint, due timestamptz) returns boolean
  language plpgsql strict security definer
  set search_path = pg_catalog, pg_temp
  set enable_seqscan = off set jit = off
as $$
declare
  waits boolean; may_wait boolean;
begin
  perform rebase.require_operator();
  select j.status = 'pending' and j.run_at = '9999-12-31 00:00Z'
      and ((select c.parked from rebase.conditions c where c.id = job) or (select d.waits from rebase.details d where d.id = job)),
    j.dead and exists (select from rebase.details d where d.parent = job)
  from rebase.jobs j where j.id = job into waits, may_wait;
  if waits or may_wait then
    insert into rebase.conditions (id, due) values (job, set_due.due::rebase.run_time) on conflict (id) do update set due = excluded.due;
  end if;
  return waits is true;
end
$$;
grant execute on function rebase.set_due to public;
