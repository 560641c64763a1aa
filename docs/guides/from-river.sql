-- These statements move the waiting jobs of River into rebase. Stop River's clients first, adapt the three marked
-- places, and run both statements in one session, as the owner of the queue.
--
-- River stores only a hash of each unique key, so the statement must build the same keys as your new enqueues. Here,
-- sync-order is unique by its arguments, and digest also by a ByPeriod of one day. That is the day of ScheduledAt in
-- UTC, and not the day of the enqueue.
--
-- A moved job keeps its arguments, its time, its count of attempts and its last error. It gets a new id. Queues,
-- priorities, tags and metadata, including the count of snoozes, are not moved. A moved periodic job has no Slot, so
-- leave its kind out of the list if the new handler reads job.Slot.
--
-- For enqueues with UniqueFor, the key of a moved job stays taken until 24 hours after the job is due, even if it
-- fails. The key of a completed job stays taken until 24 hours after its end ("key copied"). Other enqueues ignore
-- these times. A duplicate of a copied key has the ID 0; treat it as work that was accepted earlier.
--
-- All other jobs stay in River. The result lists their ids, except for completed and cancelled jobs. You can run the
-- statements again. These are the outcomes:
--
--   not ported    The kind is not in your list. Add it when rebase has its handler.
--   running       A client runs the job, or has died with it. Let River finish or rescue it.
--   pending       The job waits until your code or a workflow releases it. Move it after it has been released.
--   discarded     River has given up on the job. If it should run again, call River's JobRetry, and move it.
--   paused        Its queue is paused. Call PauseTask for the queue's kinds, resume the queue, and move the job.
--   partly done   The job has resumable steps that rebase would repeat. Let River run it.
--   too large     Its arguments exceed the limit of rebase.enqueue. Enqueue it from Go, with a larger MaxPayload, and
--                 then delete it in River.
--   key unknown   The job is unique, but the case has no key for it. Add the key, or let River run the job.
--   key taken     Another job has taken the key in rebase. If the job is a duplicate, delete it in River. Otherwise,
--                 correct the key.

create or replace function pg_temp.resume(job bigint, used integer, error text) returns bigint language sql as $$
  update rebase.jobs set attempts = used, last_error = left(error, 4000) where id = job returning id
$$;

with jobs as materialized (
  select *, greatest(max_attempts, attempt + 1) as allowed,
    greatest(coalesce(finalized_at, greatest(scheduled_at, now())) + '24 hours' - now(), '0') as unique_for,
    kind in ('mail', 'sync-order', 'digest') as ported, -- adapt: the kinds that have a handler in rebase
    coalesce(substring(queue from '^customer-(.+)'), '') as lane, -- adapt: the lanes of your new enqueues, or ''
    case -- adapt: the keys
      when kind = 'sync-order' then 'order-' || (args ->> 'id')
      when kind = 'digest' and errors[1] is null and metadata -> 'snoozes' is null -- retries and snoozes overwrite scheduled_at
        then 'user-' || (args ->> 'id') || to_char(scheduled_at at time zone 'UTC', '-YYYY-MM-DD')
    end as key
  from river_job
  where state not in ('cancelled', 'completed') or (state = 'completed' and unique_key is not null)
  order by state = 'completed', scheduled_at, id
  for update
), tried as (
  select id, kind, case
    when state = 'completed' then
      case when ported and key is not null then case when rebase.take_key(kind, key, unique_for) then 'key copied' end end
    when not ported then 'not ported'
    when state not in ('available', 'retryable', 'scheduled') then state::text
    when queue in (select name from river_queue where paused_at is not null) then 'paused'
    when coalesce(metadata -> 'river:resumable_step', metadata -> 'river:resumable_cursor') is not null then 'partly done'
    when octet_length(args::text) > 1048576 then 'too large'
    when unique_key is not null and key is null then 'key unknown'
    when pg_temp.resume(case when unique_key is null
      then rebase.enqueue(kind, args, lane => lane, run_at => scheduled_at, max_attempts => allowed)
      else rebase.enqueue_for(kind, key, unique_for, args, lane => lane, run_at => scheduled_at, max_attempts => allowed)
    end, attempt, errors[cardinality(errors)] ->> 'error') is null then 'key taken'
    else 'moved'
  end as outcome
  from jobs
), deleted as (
  delete from river_job where id in (select id from tried where outcome = 'moved')
)
select outcome, kind, count(*), array_agg(id order by id) filter (where outcome not in ('moved', 'key copied')) as left_in_river
from tried where outcome is not null group by 1, 2 order by 1, 2;
