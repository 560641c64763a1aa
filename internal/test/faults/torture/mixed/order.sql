-- ahead contains the jobs of the sequence that were committed before the enqueue, or enqueued earlier in its transaction.
create table mixed.members (id bigint primary key, sequence text, after bigint[], ahead bigint[], any_outcome boolean);
create index on mixed.members (sequence);
-- One row for each claim of a member, with the jobs that should have prevented it.
create table mixed.starts (id bigint, rival bigint, overtaken bigint, unmet bigint);
create table mixed.cascades (id bigint, caused boolean);

-- Reports whether a job with AnyOutcome has got the turn in the sequence after the job had failed for good. The job has then left its place.
create function mixed.passed(job bigint, of_sequence text) returns boolean
  language sql
  return exists (
    select from mixed.audit f, mixed.members o join mixed.audit r on r.id = o.id
    where f.id = job and f.what = 'failed' and o.sequence = of_sequence and o.id <> job and o.any_outcome and r.what = 'released' and r.seq > f.seq);

create function mixed.note_order() returns trigger
  language plpgsql security definer
as $$
declare
  m mixed.members;
begin
  if tg_op = 'INSERT' then
    m.sequence := case when new.task in ('mail', 'index') then new.task || ':' else '' end || (new.payload ->> 'Sequence');
    insert into mixed.members
    values (new.id, m.sequence, array(select jsonb_array_elements_text(new.payload -> 'After')::bigint),
      array(select o.id from mixed.members o where o.sequence = m.sequence and o.id < new.id), new.payload ? 'AnyOutcome');
    return null;
  end if;
  select * from mixed.members where id = new.id into m;
  if new.status = 'running' and old.status <> 'running' then
    insert into mixed.starts
    select new.id,
      min(j.id) filter (where case j.status when 'pending' then j.run_at < '9999-01-01' when 'failed' then not mixed.passed(j.id, m.sequence) else true end),
      -- A job that is retried after its success or cancellation has given up its place.
      min(j.id) filter (where j.id = any(m.ahead) and not exists (select from mixed.audit a where a.id = j.id and a.was in ('succeeded', 'cancelled'))
        and not mixed.passed(j.id, m.sequence)),
      (select min(x) from unnest(m.after) x where not exists (
        select from mixed.audit a where a.id = x and (a.what = 'succeeded' or m.any_outcome and a.what in ('failed', 'cancelled', 'delete'))))
    from mixed.members o join rebase.jobs j using (id)
    where o.sequence = m.sequence and o.id <> new.id and j.status in ('pending', 'running', 'failed');
  elsif new.status = 'cancelled' and old.status = 'pending' and new.last_error like 'it waited for%' then
    insert into mixed.cascades values (new.id, not m.any_outcome and exists (select from mixed.audit a where a.id = any(m.after) and a.what in ('cancelled', 'delete')));
  end if;
  return null;
end $$;
create trigger mixed_order after insert or update of status on rebase.jobs
  for each row when (new.payload ?| array['Sequence', 'After']) execute function mixed.note_order();

create view mixed.checked_order (rule, job, wrong, text) as
select 'turn', id, rival is not null, format('claimed while job %s had the turn in sequence %s', rival, sequence)
from mixed.starts join mixed.members using (id) where sequence is not null
union all
select 'order', id, overtaken is not null, format('claimed before job %s of sequence %s', overtaken, sequence)
from mixed.starts join mixed.members using (id) where sequence is not null
union all
select 'after', id, unmet is not null, format('claimed before job %s had the required outcome', unmet)
from mixed.starts join mixed.members using (id) where after <> '{}'
union all
select 'cascades', id, not caused, 'cancelled, although it has AnyOutcome or none of its dependencies was cancelled or deleted' from mixed.cascades;
