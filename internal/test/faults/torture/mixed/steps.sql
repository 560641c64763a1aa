create table mixed.effects (job bigint, life bigint, name text, value bigint);
create index on mixed.effects (job);
create table mixed.signals (job bigint, life bigint, k bigint, value bigint, primary key (job, life, k));
grant insert on mixed.effects to worker;
grant insert on mixed.signals to producer;

-- A life of a job ends with a success. After a Retry, its steps start at the beginning.
create function mixed.life(job bigint) returns bigint
  language sql stable security definer
  return (select count(*) from mixed.audit a where a.id = job and a.was = 'succeeded');

-- The jobs with a run that began before the failover and ended after it. Its handler may have continued after a step, a wait or a signal
-- whose commit is missing. Even then no effect is doubled, and the job ends.
create view mixed.torn as
select distinct id
from (
  select id, what, port <> lead(port) over (partition by id order by seq) as moved
  from mixed.audit where task in ('flow', 'transfer', 'inbox', 'tender', 'bid', 'project', 'patrol', 'errand', 'upgrade', 'copy') and what <> 'released'
) a
where what = 'running' and moved;

create view mixed.checked_steps (rule, job, wrong, text) as
with whole as (select * from mixed.effects where job not in (select id from mixed.torn))
select 'step_once', job, count(*) > 1, format('the effect of step %L was committed %s times', name, count(*))
from mixed.effects group by job, life, name
union all
select 'step_kept', a.id, count(distinct e.name) <> 6, format('succeeded with the effects of only %s', array_agg(e.name))
from (
  select id, row_number() over (partition by id order by seq) - 1 as life from mixed.audit where task = 'flow' and what = 'succeeded'
) a
left join whole e on e.job = a.id and e.life = a.life
where a.id not in (select id from mixed.torn)
group by a.id, a.life
union all
select 'step_value', job, min(value) <> max(value), format('a step returned %s and %s', min(value), max(value))
from whole where name in ('first', 'last') group by job, life having count(*) > 1
union all
select 'joins', job, value > 0, format('AwaitChildren returned while %s children were unfinished', value) from whole where name = 'joined'
union all
select 'signals', e.job, e.value is distinct from s.value, format('%s had the value %s, and the job received %s', e.name, s.value, e.value)
from whole e left join mixed.signals s on s.job = e.job and s.life = e.life and 'signal ' || s.k = e.name
where e.name like 'signal%';
