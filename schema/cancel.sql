-- Cancelling one job. Two statements cancel many jobs in the same way: cancelAllSQL in package bulk, and
-- rebase.cancel_dependents in order.sql. TestAllWaysToCancelLeaveTheSameRow compares the three. A trigger in topics.sql
-- publishes each cancellation.

-- Ends a job that has not ended. It returns the status that it found, and whether it changed the job. It returns no row
-- if the job does not exist. It has the privileges of its caller.
--
-- The worker of a running job is notified unless mode is 2, even if it is awake. A waiting job loses its replacements.
-- Those of a running job stay, and become the next job. mode is as in rebase.wake. The triggers on rebase.jobs get it
-- through the setting rebase.notify, unless the transaction has set one.
--
-- The update sets every column of the constraint jobs_status. PostgreSQL first checks it on the row of the snapshot,
-- which can be a dead letter whose retry committed while the statement waited.
create or replace function rebase.cancel(job bigint, reason text default '', mode integer default 0)
  returns table (found text, done boolean)
  language sql volatile
begin atomic
  select set_config('rebase.notify', cancel.mode::text, true) where cancel.mode <> 0 and coalesce(current_setting('rebase.notify', true), '') = '';
  with old as (
    select j.id, j.status, j.finished_at, j.key_hash is not null as keyed
    from rebase.jobs j
    where j.id = cancel.job
    for no key update
  ), changed as (
    update rebase.jobs j
    set status = 'cancelled', dead = false, fence = 0, finished_at = statement_timestamp(), updated_at = statement_timestamp(), locked_until = null,
      last_error = coalesce(nullif(left(cancel.reason, 4000), ''), j.last_error),
      history = (case when jsonb_typeof(j.history) is distinct from 'array' then '[]' when jsonb_array_length(j.history) >= 20 then j.history - 0 else j.history end) ||
        jsonb_build_object('attempt', j.attempts, 'run', j.runs, 'started_at', j.started_at, 'ended_at', statement_timestamp(),
          'worker', j.locked_by, 'outcome', 'cancelled', 'error', left(cancel.reason, 500))
    from old
    where j.id = old.id and old.finished_at is null
    returning j.id
  )
  select f.status, f.done
  from (
    select old.status, c.id is not null as done,
      case when old.status = 'running' and c.id is not null and cancel.mode <> 2
        then pg_notify('rebase_jobs', 'c:' || old.id) end as told,
      case when old.status = 'pending' and c.id is not null and old.keyed
        then rebase.drop_replacements(c.id) end as dropped
    from old left join changed c on c.id = old.id
  ) f;
end;
grant execute on function rebase.cancel to public;
