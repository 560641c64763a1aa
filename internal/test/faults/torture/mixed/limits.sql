-- One row for each claim of a job of the task "metered" or of a paced one. The claim took its token between began and at.
create table mixed.claims (
  seq bigint generated always as identity, id bigint, task text, lane text, began numeric, at numeric, in_task bigint, in_lane bigint,
  counted boolean default coalesce(current_setting('rebase.counting', true) = 'true', false) -- and not a skim
);

create function mixed.note_claim() returns trigger
  language plpgsql security definer
as $$
begin
  insert into mixed.claims (id, task, lane, began, at, in_task, in_lane)
  select new.id, new.task, new.lane, extract(epoch from now()), extract(epoch from clock_timestamp()), count(*), count(*) filter (where j.lane = new.lane)
  from rebase.jobs j
  where j.task = new.task and j.status = 'running' and j.finished_at is null;
  return null;
end $$;
create trigger mixed_claim after update of status on rebase.jobs
  for each row when ((new.task = 'metered' or new.task like 'paced%') and new.status = 'running' and old.status <> 'running') execute function mixed.note_claim();

-- Between the ith and the kth claim, k - i + 1 must not exceed burst + rate * time. surplus is the largest excess over all i.
create view mixed.checked_limits (rule, job, wrong, text) as
select rule, id, surplus > 0.01, format('claimed %s jobs above the rate of %s', round(surplus, 2), bucket)
from (
  select *, k + 1 - rate * at - min(k - rate * began) over (partition by bucket order by seq) - burst as surplus
  from (
    select c.*, b.*, row_number() over (partition by b.bucket order by c.seq) as k
    from mixed.claims c
    join lateral (values
      ('metered', 'rates', c.task, 12, 4),
      ('metered', 'lane_rates', 'lane ' || c.lane, case c.lane when 'c' then 3 else 5 end, case c.lane when 'c' then 1 else 2 end),
      ('paced', 'rates', c.task, 5, 2),
      ('paced by an operator', 'rates', c.task, 5, 2),
      ('paced in batches', 'lane_rates', 'batch lane ' || c.lane, 5, 5),
      ('paced in lanes', 'lane_rates', 'paced lane ' || c.lane, 5, 2)) b (of_task, rule, bucket, rate, burst) on b.of_task = c.task
  ) numbered
) x
union all
select 'slot_limits', id, in_task > 3 or in_lane > 2, format('%s jobs of its task were running, and %s of lane %s', in_task, in_lane, lane)
from mixed.claims
where task = 'metered';
