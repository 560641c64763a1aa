create table mixed.repairs (id bigint, what text, was text, now text, moved boolean, text text);

-- After a failover, the id of a repair can belong to another job. The exception keeps such a repair from breaking the other rules.
create function mixed.note_repair() returns trigger
  language plpgsql security definer
as $$
declare
  what constant text := new.history -> -1 ->> 'outcome';
  change constant text := new.history -> -1 ->> 'error';
begin
  if what = 'marked' and new.task not in ('ordered', 'metered', 'mail') or new.payload - 'Edits' <> old.payload - 'Edits' then
    raise exception 'job % is not the one that the operator has read', new.id;
  end if;
  insert into mixed.repairs
  values (new.id, what, old.status, new.status,
    (new.key_hash, new.attempts, new.runs) is distinct from (old.key_hash, old.attempts, old.runs)
      or new.lane <> old.lane and change not like '%lane%'
      or old.status = 'pending' and (new.run_at > '9999-01-01') <> (old.run_at > '9999-01-01'), change);
  return null;
end $$;
create trigger mixed_repair after update of history on rebase.jobs
  for each row when (new.history -> -1 ->> 'outcome' in ('marked', 'edited') and new.history is distinct from old.history)
  execute function mixed.note_repair();

-- One row for each claim that follows a restart. The old attempt has ended if its worker has cleared locked_until, or if that time has passed.
create table mixed.restarts (id bigint, early boolean);

create function mixed.note_restart() returns trigger
  language plpgsql security definer
as $$
begin
  insert into mixed.restarts values (new.id, coalesce(old.locked_until > clock_timestamp(), false));
  return null;
end $$;
create trigger mixed_restart after update of status on rebase.jobs
  for each row when (new.runs > old.runs and old.history @> jsonb_build_array(jsonb_build_object('outcome', 'restarted', 'run', old.runs)))
  execute function mixed.note_restart();

create view mixed.checked_repairs (rule, job, wrong, text) as
select 'repairs', id, was not in ('pending', 'failed') or now <> case what when 'marked' then 'succeeded' else was end or moved,
  format('%s while it was %s, and then %s; other columns have changed: %s', what, was, now, moved)
from mixed.repairs
union all
select 'repairs', id, early, 'claimed before its restarted attempt had ended' from mixed.restarts;
