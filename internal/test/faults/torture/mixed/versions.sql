-- One row for each start of the handler of the task upgrade: with Job.Version, and with the Version of the worker.
create table mixed.version_runs (job bigint, life bigint, version integer, worker text, worker_version integer);
grant insert on mixed.version_runs to worker;

-- A failover can lose the version of a job whose run continues; see mixed.torn.
create view mixed.checked_versions (rule, job, wrong, text) as
with whole as (select * from mixed.version_runs where job not in (select id from mixed.torn)),
lives as (select job, life, min(version) as lowest, max(version) as highest from whole group by job, life)
select 'versions', job, lowest <> highest, format('its version was both %s and %s', lowest, highest) from lives
union all
select 'versions', job, worker_version < version, format('it has version %s, and a worker with Version %s started its handler', version, worker_version)
from whole
union all
select 'versions', a.id, e.names is distinct from array['close ' || l.highest, 'open ' || l.highest],
  format('it has version %s, and succeeded with the effects %s', l.highest, e.names)
from (
  select id, row_number() over (partition by id order by seq) - 1 as life from mixed.audit where task = 'upgrade' and what = 'succeeded'
) a
left join lives l on l.job = a.id and l.life = a.life
cross join lateral (select array_agg(name order by name) from mixed.effects where job = a.id and life = a.life) e (names)
where a.id not in (select id from mixed.torn)
union all
select 'versions', s.id, w.worker_version >= l.highest, format('it has version %s, and a worker with Version %s stopped it', l.highest, w.worker_version)
from mixed.stops s
join lives l on l.job = s.id and l.life = s.life
join (select distinct worker, worker_version from mixed.version_runs) w using (worker);
