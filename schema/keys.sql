-- UniqueFor: idempotency keys that stay taken after their job has ended. The index jobs_key protects the keys of
-- unfinished jobs.

-- Retention deletes the keys that have expired.
create table rebase.keys (
  task     text collate "C",
  key_hash bytea,
  until    timestamptz not null,
  job      bigint, -- the job that had the key when it was taken; a duplicate returns this id after the job has ended
  primary key (task, key_hash)
);

create index keys_until on rebase.keys (until);

-- Records the job of a key that was taken. A restored row keeps its job.
create or replace function rebase.record_job() returns trigger
  language plpgsql security definer
  set search_path = pg_catalog, pg_temp
  set enable_seqscan = off set jit = off set plan_cache_mode = force_generic_plan
as $$
begin
  update rebase.keys k
  set job = (
    select j.id from rebase.jobs j
    where j.task = new.task and j.key_hash = new.key_hash and j.finished_at is null and j.key_hash is not null)
  where k.task = new.task and k.key_hash = new.key_hash and (tg_op = 'UPDATE' or new.job is null);
  return null;
end
$$;
revoke all on function rebase.record_job from public;

-- The trigger fires at the end of the statement, because a deferred one would keep the caller's transaction from
-- truncating the table. An enqueue that inserts the job with a later statement fires it again: it sets "until" to
-- itself.
create or replace trigger record_job after insert or update of until on rebase.keys for each row execute function rebase.record_job();

-- Fires record_job for a key that this transaction has taken. It has the privileges of its caller.
create or replace function rebase.touch_key(task text, idempotency_key text) returns void
  language plpgsql
  set enable_seqscan = off set jit = off
as $$
begin
  update rebase.keys k set until = k.until
  where k.task = touch_key.task and k.key_hash = substring(sha256(convert_to(idempotency_key, 'UTF8')) from 1 for 16);
end
$$;
grant execute on function rebase.touch_key to public;

-- Takes a key for a time, and reports whether it was free. It has the privileges of its caller.
create or replace function rebase.take_key(task text, idempotency_key text, unique_for interval) returns boolean
  language plpgsql
  set enable_seqscan = off
  set jit = off
as $$
#variable_conflict use_column
declare
  hash bytea := substring(sha256(convert_to(take_key.idempotency_key, 'UTF8')) from 1 for 16);
begin
  if coalesce(take_key.idempotency_key, '') = '' then
    raise exception 'idempotency_key: it is missing' using errcode = 'invalid_parameter_value';
  end if;
  perform rebase.check_span('unique_for', take_key.unique_for);
  if (select k.until from rebase.keys k where k.task = take_key.task and k.key_hash = hash) > statement_timestamp() then
    return false; -- without the lock of the row
  end if;
  insert into rebase.keys as k (task, key_hash, until)
  values (take_key.task, hash, statement_timestamp() + take_key.unique_for)
  on conflict (task, key_hash) do update set until = excluded.until where k.until <= statement_timestamp();
  return found;
end
$$;
grant execute on function rebase.take_key to public;

-- Like rebase.enqueue, but the key stays taken for the given time, even if the job has ended. The key is taken before
-- the job is inserted. In the other order, a caller that waits for its first key could make a second job for another
-- key.
create or replace function rebase.enqueue_for(
  task            text,
  idempotency_key text,
  unique_for      interval,
  payload         jsonb default 'null',
  run_at          timestamptz default null,
  delay           interval default '0',
  max_attempts    integer default null,
  lane            text default '',
  meta            jsonb default null
) returns bigint
  language plpgsql volatile security definer
  set search_path = pg_catalog, pg_temp
  set enable_seqscan = off
  set jit = off
as $$
declare
  job bigint;
begin
  if not rebase.take_key(enqueue_for.task, enqueue_for.idempotency_key, enqueue_for.unique_for) then
    return null;
  end if;
  job := rebase.enqueue(enqueue_for.task, enqueue_for.payload, enqueue_for.run_at, enqueue_for.delay, enqueue_for.max_attempts,
    enqueue_for.idempotency_key, enqueue_for.lane, enqueue_for.meta);
  perform rebase.touch_key(enqueue_for.task, enqueue_for.idempotency_key);
  return job;
end
$$;
revoke all on function rebase.enqueue_for from public;

-- Frees the key of a deleted job that was waiting and never ran. Delete cancels such a job first, in the same
-- transaction. The key of a job that ended earlier stays taken, because it may belong to a later job. An expired key is
-- left to the enqueue that may have locked it.
create or replace function rebase.free_key() returns trigger
  language plpgsql volatile security definer
  set search_path = pg_catalog, pg_temp
  set enable_seqscan = off set jit = off set plan_cache_mode = force_generic_plan
as $$
begin
  delete from rebase.keys k where k.task = old.task and k.key_hash = old.key_hash and k.until > clock_timestamp();
  return null;
end
$$;
revoke all on function rebase.free_key from public;

create or replace trigger free_key after delete on rebase.jobs
  for each row when (old.key_hash is not null and old.runs = 0 and (old.finished_at is null or old.finished_at >= now()))
  execute function rebase.free_key();
