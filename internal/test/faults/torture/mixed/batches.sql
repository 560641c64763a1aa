-- One row for each enqueue of the tasks post and copy, and one for each part of their work. n is the number in the payload.
create table mixed.entries (n bigint primary key, task text, bad boolean);
create table mixed.batch_parts (n bigint, part text, batch_size integer);
create index on mixed.batch_parts (n);
grant insert on mixed.entries to producer;
grant insert on mixed.batch_parts to worker;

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
from ended where task = 'post';
