-- One row for each run that has stopped with ErrMismatch.
create table mixed.stops (id bigint, life bigint, worker text, error text);

create function mixed.note_stop() returns trigger
  language plpgsql security definer
as $$
begin
  insert into mixed.stops values (new.id, mixed.life(new.id), old.locked_by, new.history -> -1 ->> 'error');
  return null;
end $$;
create trigger mixed_stop after update of history on rebase.jobs
  for each row when (new.history -> -1 ->> 'outcome' = 'stopped' and new.history is distinct from old.history)
  execute function mixed.note_stop();

-- These handlers do not change, so none may stop. Only a later run can leave the stored path. A run that spans the failover may have
-- left a gap in that path; see mixed.torn.
create view mixed.checked_paths (rule, job, wrong, text) as
select 'paths', a.id, min(s.id) is not null, format('%s was stopped: %s', a.task, min(s.error))
from mixed.audit a left join mixed.stops s using (id)
where a.task in ('flow', 'transfer', 'inbox', 'bid', 'project', 'patrol', 'errand') and a.what = 'running'
and a.id not in (select id from mixed.torn)
group by a.id, a.task having count(*) > 1 or min(s.id) is not null;
