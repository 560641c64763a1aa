-- One row for each enqueue of the tasks post and copy, and one for each part of their work. n is the number in the payload.
create table mixed.entries (n bigint primary key, task text, bad boolean);
create table mixed.batch_parts (n bigint, part text, batch_size integer);
create index on mixed.batch_parts (n);
grant insert on mixed.entries to producer;
grant insert on mixed.batch_parts to worker;

-- One row for each call of the task "paced in batches", and one for each of its dead letters.
create table mixed.batch_calls (first bigint, lanes text[], sorted boolean);
grant insert on mixed.batch_calls to worker;
create table mixed.batch_deaths (id bigint, error text);

create function mixed.note_batch_death() returns trigger
  language plpgsql security definer
as $$
begin
  insert into mixed.batch_deaths values (new.id, new.last_error);
  return null;
end $$;
create trigger mixed_batch_death after update of status on rebase.jobs
  for each row when (new.task = 'paced in batches' and new.status = 'failed') execute function mixed.note_batch_death();

-- Operators cancel only jobs of the task post. A failover can lose the first half of a run that continues.
create view mixed.checked_batches (rule, job, wrong, text) as
with ended as (
  select e.*, coalesce(a.id, 0) as id, coalesce(a.what, 'unfinished') as what,
    array(select p.part from mixed.batch_parts p where p.n = e.n) as parts
  from mixed.entries e
  left join mixed.audit a on a.task = e.task and a.n = e.n and a.what in ('succeeded', 'failed', 'cancelled')
)
select 'batch_kept', id, what <> case when bad then 'failed' else 'succeeded' end, format('entry %s of %s is %s; bad: %s', n, task, what, bad)
from ended where not (task = 'post' and what = 'cancelled')
union all
select 'batch_whole', id, not parts @> '{first half,second half}', format('succeeded with only %s', parts)
from ended where task = 'copy' and what = 'succeeded' and id not in (table mixed.torn)
union all
select 'batch_once', id, cardinality(parts) <> (what = 'succeeded')::integer, format('%s, and its effect was committed %s times', what, cardinality(parts))
from ended where task = 'post'
union all
select 'batch_lane', first, lanes[1] <> any(lanes), format('a call has had the lanes %s', lanes) from mixed.batch_calls
union all
select 'batch_order', first, not sorted, 'a call was not sorted by id' from mixed.batch_calls
union all
select 'batch_alone', id, error <> 'a call of 1 has failed', format('is a dead letter after: %s', error)
from mixed.batch_deaths where error like 'a call of %';
