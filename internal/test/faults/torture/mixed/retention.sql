-- One row for each outcome of an errand that a run of its parent has got.
create table mixed.readings (job bigint, child bigint, failure text);
grant insert on mixed.readings to worker;

-- Adds an hour to the age of the jobs that ended more than a second ago.
create function mixed.age() returns void
  language sql security definer
as $$
  update rebase.jobs set finished_at = finished_at - interval '1 hour'
  where id = any(array(
    select id from rebase.jobs
    where task in ('project', 'patrol', 'errand') and finished_at between now() - interval '1 hour' and now() - interval '1 s'
    for no key update skip locked))
$$;

-- The parent of each errand. Retention deletes the row of rebase.details.
create table mixed.kin (child bigint, parent bigint);

create function mixed.note_kin() returns trigger
  language plpgsql security definer
as $$
begin
  insert into mixed.kin select new.id, new.parent from rebase.jobs j where j.id = new.parent and j.task in ('project', 'patrol');
  return null;
end $$;
create trigger mixed_kin after insert on rebase.details for each row when (new.parent is not null) execute function mixed.note_kin();

-- No operator cancels or deletes these jobs, so only retention can. The first rule counts only the children of dead letters, unless
-- it finds a fault. A child may succeed after a redrive although its parent has stored its failure, so the second rule
-- accepts each failure that the child has had.
create view mixed.checked_retention (rule, job, wrong, text) as
with events as (select id, array_agg(what order by seq) as list from mixed.audit where task in ('project', 'patrol', 'errand') group by id)
select 'spared', c.id, 'cancelled' = any(c.list), format('the child was: %s; its parent %s was: %s', c.list, p.id, p.list)
from mixed.kin k join events c on c.id = k.child join events p on p.id = k.parent
where 'failed' = any(p.list) or 'cancelled' = any(c.list)
union all
select 'real_failure', r.job,
  case
    when r.failure is null then 'succeeded' <> all(c.list)
    else 'failed' <> all(c.list) or r.failure not like format('job %s failed for good%%as planned', r.child)
  end is not false,
  format('got the failure %L for its child %s, which was: %s', r.failure, r.child, c.list)
from (select distinct * from mixed.readings) r left join events c on c.id = r.child
where r.job not in (select id from mixed.torn);
