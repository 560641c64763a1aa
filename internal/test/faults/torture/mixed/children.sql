-- One row for each round of Select in each run of a tender.
create table mixed.choices (job bigint, n bigint, round int, event text, value bigint, failure text);
create table mixed.awards (n bigint primary key, value bigint);
grant insert on mixed.choices to worker;
grant insert on mixed.awards to producer;

-- The first end of each tender. It is null while the tender is unfinished.
create view mixed.tenders as
select id, n, (array_agg(what order by seq) filter (where what in ('succeeded', 'failed', 'cancelled', 'delete')))[1] as ending
from mixed.audit where task = 'tender' group by id, n;

-- As for flows, a run that spans the failover may have continued after a commit that is missing; see mixed.torn. Even
-- then, no child is doubled, and all jobs end.
create view mixed.checked_children (rule, job, wrong, text) as
with torn as materialized (table mixed.torn),
whole as (select * from mixed.choices where job not in (select id from torn)),
bids as (select id, n as k, parent from mixed.audit where task = 'bid' and what = 'insert')
select 'child_once', t.id, count(b.id) > 1 or count(b.id) = 0 and t.ending is not distinct from 'succeeded' and t.id not in (select id from torn),
  format('its bid %s was created %s times', k.k, count(b.id))
from mixed.tenders t cross join generate_series(0, 2) k (k)
left join bids b on b.parent = t.n and b.k = k.k
group by t.id, t.ending, k.k
union all
select 'same_events', job, count(distinct (event, value, failure)) > 1,
  format('in round %s, its runs got %s', round, string_agg(format('%s (%s, %L)', event, value, failure), ', '))
from whole group by job, round having count(*) > 1
union all
select 'all_events', t.id, count(distinct c.event) <> 4 or count(distinct c.round) <> 4,
  format('succeeded after the events %s', array_agg(distinct c.round || ': ' || c.event))
from mixed.tenders t left join whole c on c.job = t.id and c.event <> 'timeout'
where t.ending = 'succeeded' and t.id not in (select id from torn)
group by t.id
union all
select 'outcomes', c.job,
  case
    when c.event = 'timeout' then c.round > 0 or c.n % 2 = 0
    when c.event = 'award' then c.value is distinct from a.value
    when b.k < 2 and (c.n + b.k) % 5 = 0 then c.failure not like format('job %s failed for good%%as planned', b.id)
    else (c.value, c.failure) is distinct from (10 * c.n + b.k, '')
  end,
  format('round %s of tender %s got %s with the value %s and the failure %L', c.round, c.n, c.event, c.value, c.failure)
from whole c
left join mixed.awards a using (n)
left join bids b on b.parent = c.n and 'bid ' || b.k = c.event
union all
select 'orphans', b.id, j.id is not null, format('is %s after the end of its parent %s: %s', j.status, t.id, t.ending)
from mixed.tenders t
join bids b on b.parent = t.n
left join rebase.jobs j on j.id = b.id and j.finished_at is null
where t.ending in ('cancelled', 'delete')
union all
select 'parents', id, ending is null or ending = 'failed' and id not in (select id from torn), format('the tender is %s', coalesce(ending, 'unfinished'))
from mixed.tenders;
