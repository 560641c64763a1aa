create table mixed.repairs (id bigint, what text, was text, now text, moved boolean);

-- After a failover, the id of a repair can belong to another job. The exception keeps such a repair from breaking the other rules.
create function mixed.note_repair() returns trigger
  language plpgsql security definer
as $$
declare
  what constant text := new.history -> -1 ->> 'outcome';
begin
  if what = 'marked' and new.task not in ('ordered', 'metered', 'mail') or new.payload - 'Edits' <> old.payload - 'Edits' then
    raise exception 'job % is not the one that the operator has read', new.id;
  end if;
  insert into mixed.repairs
  values (new.id, what, old.status, new.status,
    (new.lane, new.key_hash, new.attempts, new.runs, new.run_at > '9999-01-01') is distinct from (old.lane, old.key_hash, old.attempts, old.runs, old.run_at > '9999-01-01'));
  return null;
end $$;
create trigger mixed_repair after update of history on rebase.jobs
  for each row when (new.history -> -1 ->> 'outcome' in ('marked', 'edited') and new.history is distinct from old.history)
  execute function mixed.note_repair();

create view mixed.checked_repairs (rule, job, wrong, text) as
select 'repairs', id, was not in ('pending', 'failed') or now <> case what when 'marked' then 'succeeded' else was end or moved,
  format('%s while it was %s, and then %s; other columns have changed: %s', what, was, now, moved)
from mixed.repairs;
