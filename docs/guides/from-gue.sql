-- These statements move the waiting jobs of gue into rebase. Stop gue's workers first, adapt the three marked places,
-- and run all statements in one session, as the owner of the queue. Write a line into "case job_type" for each type
-- that has an idempotency key in rebase. Otherwise a later duplicate also runs.
--
-- A moved job keeps its arguments, its time, its count of attempts and its last error. Its queue becomes a lane. It is
-- still retried indefinitely, unless you lower max_attempts. Priorities are not moved.
--
-- All other jobs stay in gue, and the result lists their ids. You can run the statements again. These are the
-- outcomes:
--
--   running       A worker has locked the job. Wait until the worker has stopped.
--   not ported    The type is not in your list. Add it when rebase has its handler.
--   other queue   The queue is not in your list. Add it when its jobs may run: a worker of rebase serves all lanes of
--                 its tasks.
--   not JSON      The arguments cannot be stored as jsonb. Let gue run the job.
--   too large     The arguments exceed the limit of rebase.enqueue. Let gue run the job.
--   key taken     An unfinished job in rebase has the key. If the job is a duplicate, delete it in gue. Otherwise,
--                 correct the key.

create or replace function pg_temp.json_or_null(args bytea) returns jsonb language plpgsql as $$
begin
  return coalesce(nullif(convert_from(args, 'UTF8'), ''), 'null')::jsonb;
exception when data_exception then
  return null;
end $$;

create or replace function pg_temp.resume(job bigint, used integer, error text) returns bigint language sql as $$
  update rebase.jobs set attempts = least(used, max_attempts - 1), last_error = left(error, 4000) where id = job returning id
$$;

with jobs as materialized (
  select *, pg_temp.json_or_null(args) as payload from gue_jobs order by run_at, job_id for update skip locked
), tried as (
  select job_id, case
    when job_type not in ('credit', 'tidy') then 'not ported' -- adapt: the types that have a handler in rebase
    when queue not in ('', 'eu') then 'other queue'           -- adapt: the queues whose jobs may run
    when payload is null then 'not JSON'
    when octet_length(payload::text) > 1048576 then 'too large'
    when pg_temp.resume(rebase.enqueue(job_type, payload, run_at => run_at, lane => queue, max_attempts => 2147483647,
      idempotency_key => case job_type                        -- adapt: the same keys as in your new enqueues
        when 'credit' then 'credit-' || (payload ->> 'Reference')
      end), error_count, last_error) is null then 'key taken'
    else 'moved'
  end as outcome
  from jobs
), deleted as (
  delete from gue_jobs where job_id in (select job_id from tried where outcome = 'moved')
)
select coalesce(outcome, 'running') as outcome, job_type, count(*),
  array_agg(job_id order by job_id) filter (where outcome is distinct from 'moved') as left_in_gue
from gue_jobs left join tried using (job_id) group by 1, 2 order by 1, 2;
