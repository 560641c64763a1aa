-- Signals to a key. Such a signal is an ordinary row of rebase.steps, which also has a key_hash and an item: the job to
-- make if the key has none. It is left over if its job has succeeded or no longer exists, and then moves to the job
-- that has the key.
--
-- It is received at most once. It is one row, which only moves; rebase.await deletes it in the transaction that stores
-- the outcome of the wait, and both changes need the lock of that row.
--
-- It is not lost. Its sender commits a nudge with it, and the pass for that nudge reads the job's status after that
-- commit:
--   The job has succeeded, or is missing:  this pass moves the signal, or puts it off with a new nudge.
--   The job is marked as detailed:         its end inserts a nudge, so a later pass finds it in the first case.
--   The job is not marked:                 the pass marks it under its lock, and reads the status again; one of the
--                                          above applies.
-- The job to which it moves gets a nudge or is new and marked, so the same holds there. No other statement deletes a
-- signal that has a key_hash.
--
-- It keeps its order, which is n. Senders and passes move all signals that are left over for a key in one transaction,
-- and a sender does so before it adds its own. So a job that has not ended never has a signal without the earlier ones.
--
-- There are three exceptions. A signal stays with a job that is cancelled or is a dead letter. It is deleted with a job
-- that has not succeeded. And the oldest signal loses its key when a pass makes a job for it: otherwise a handler that
-- never receives it would run indefinitely. Its n becomes negative, so that no signal of a slower transaction goes
-- before it.
--
-- The column key_task also marks the job that has got the signal: it stays in such an oldest signal, and in the wait that
-- receives a signal. No other job does the work of these signals, so Redrive lets no newer job supersede a marked one.

-- Returns the jobs with which signals of the key are left over.
create or replace function rebase.left_over(task text, hash bytea) returns bigint[]
  language plpgsql stable
as $$
begin
  return array(
    select s.job
    from (select distinct e.job from rebase.steps e where e.key_hash = hash and e.key_task = task collate "C") s
    where coalesce((select j.status = 'succeeded' from rebase.jobs j where j.id = s.job), true));
end
$$;
revoke all on function rebase.left_over from public;

-- Moves the signals that are left over for a key to the job "holder". If another transaction is moving a signal, the
-- lock waits for it. That transaction's job may also have ended, so the function repeats until no signal is left over.
-- The update alone would also wait, and skip a signal that has moved; the explicit lock makes its order independent of
-- the plan.
create or replace function rebase.move_signals(task text, hash bytea, holder bigint) returns void
  language plpgsql
as $$
declare
  ended bigint[]; places tid[];
begin
  loop
    ended := array_remove(rebase.left_over(task, hash), holder);
    exit when ended = '{}';
    places := array(
      select e.ctid from rebase.steps e
      where e.key_hash = hash and e.key_task = task collate "C" and array_position(ended, e.job) is not null
      order by e.n
      for update);
    update rebase.steps e set job = holder where e.ctid = any(places);
  end loop;
end
$$;
revoke all on function rebase.move_signals from public;

-- Sends a signal to the key of an item that the caller has just enqueued. holder is the job that had the key then, or 0
-- if it had already ended. The result is false if 1,000 signals are waiting. mode is as in rebase.wake, and the other
-- parameters are columns of the item. Its ExpiresIn is the setting rebase.expires_in, because a released function cannot
-- get a further parameter.
--
-- It needs no grant of its own: the role must be able to send signals and to insert jobs.
create or replace function rebase.signal_key(
  holder bigint, name text, value jsonb, mode integer,
  task text, lane text, payload jsonb, meta jsonb, run_at timestamptz, max_attempts integer, slot_zone text, idempotency_key text, hash bytea
) returns boolean
  language plpgsql security definer
  set search_path = pg_catalog, pg_temp
  set enable_seqscan = off set enable_bitmapscan = off set jit = off
as $$
declare
  sender constant text := coalesce(nullif(current_setting('role'), 'none'), session_user);
  fits boolean;
begin
  if not has_function_privilege(sender, 'rebase.signal'::regproc, 'execute') or not has_column_privilege(sender, 'rebase.jobs', 'task', 'insert') then
    raise exception 'permission denied: a signal to a key needs the privileges to execute rebase.signal and to insert into rebase.jobs'
      using errcode = 'insufficient_privilege';
  end if;
  perform rebase.move_signals(task, hash, holder);
  fits := holder = 0 or (select count(*) from rebase.steps e where e.job = holder and e.kind = 'signal') < 1000;
  if fits then
    insert into rebase.steps (job, kind, name, n, value, key_task, key_hash, item)
    values (holder, 'signal', name, nextval('rebase.jobs_id_seq'), value::text::json, task, hash, jsonb_build_object(
      'lane', lane, 'payload', payload, 'meta', meta, 'run_at', run_at, 'max_attempts', max_attempts, 'slot_zone', slot_zone, 'key', idempotency_key,
      'expires_in', nullif(current_setting('rebase.expires_in', true), '')));
  end if;
  insert into rebase.nudges (job) values (holder);
  perform rebase.wake(task, mode);
  return fits;
end
$$;
grant execute on function rebase.signal_key to public;

-- Moves the signals that are left over for a key to its job, which it makes from the item of the oldest signal if
-- necessary. It reports false if another pass must try again: an enqueue with Replace is about to become the key's job,
-- or another transaction has inserted that job or locked a signal. An insert cannot skip a lock, so the function waits,
-- but only briefly.
create or replace function rebase.forward_key(its_task text, hash bytea, mode integer) returns boolean
  language plpgsql
  set lock_timeout = '5ms'
as $$
declare
  ended constant bigint[] := rebase.left_over(its_task, hash);
  holder bigint; made bigint; reminded boolean;
begin
  if ended = '{}' then
    return true;
  end if;
  select j.id from rebase.jobs j where j.task = its_task collate "C" and j.key_hash = hash and j.finished_at is null into holder;
  if holder is null and (select r.id from rebase.replacements r where r.task = its_task collate "C" and r.key_hash = hash limit 1) is null then
    insert into rebase.jobs as j (task, lane, payload, meta, run_at, max_attempts, slot_zone, idempotency_key, key_hash, detailed, expires_at)
    select its_task, s.item ->> 'lane', s.item -> 'payload', nullif(s.item -> 'meta', 'null'), s.due,
      (s.item ->> 'max_attempts')::integer, s.item ->> 'slot_zone', s.item ->> 'key', hash, true, s.due + (s.item ->> 'expires_in')::interval
    from (
      select e.item, greatest((e.item ->> 'run_at')::timestamptz, statement_timestamp()) as due from rebase.steps e
      where e.key_hash = hash and e.key_task = its_task collate "C" and array_position(ended, e.job) is not null
      order by e.n limit 1 for update) s
    on conflict (task, key_hash) where finished_at is null and key_hash is not null do nothing
    returning j.id, rebase.remind(j.id, j.expires_at) into made, reminded;
    holder := made;
  end if;
  if holder is null then
    return false;
  end if;
  perform rebase.move_signals(its_task, hash, holder);
  if made is null then
    insert into rebase.nudges (job) values (holder);
  else
    update rebase.steps e set n = -e.n, key_hash = null, item = null
    where e.ctid = (select x.ctid from rebase.steps x where x.job = made order by x.n limit 1);
    perform rebase.wake(its_task, mode);
  end if;
  return true;
exception when lock_not_available then
  return false;
end
$$;
revoke all on function rebase.forward_key from public;

-- Handles the signals that those of the jobs have left that have succeeded or are missing. It returns the number of the
-- keys whose signals it has moved, and the jobs that need another pass. For the worker's log, the setting
-- rebase.unreceived lists the other signals of the jobs that have succeeded.
--
-- A pass tries 32 keys, because each is a subtransaction and can wait. It takes them at random, so that locked keys do
-- not starve the others. A new nudge covers the rest.
create or replace function rebase.forward_signals(ids bigint[], mode integer, out moved integer, out locked bigint[])
  language plpgsql
as $$
declare
  leftover record; unreceived jsonb := '[]'; tried integer := 0; postponed bigint[];
begin
  moved := 0;
  for leftover in
    select i.id, j.task, s.key_task, s.key_hash, s.name, s.signals
    from (select distinct unnest(ids)) i (id)
    cross join lateral (
      select e.key_task, e.key_hash, min(e.name) as name, count(*) as signals
      from rebase.steps e where e.job = i.id and e.kind = 'signal' group by e.key_task, e.key_hash) s
    left join lateral (select p.task, p.status from rebase.jobs p where p.id = i.id and s.signals > 0 limit 1) j on true
    where j.status = 'succeeded' or j.status is null and s.key_hash is not null
    order by random()
  loop
    if leftover.key_hash is null then
      unreceived := unreceived || jsonb_build_object('job', leftover.id, 'task', leftover.task, 'name', leftover.name, 'signals', leftover.signals);
      continue;
    end if;
    tried := tried + 1;
    if tried > 32 and moved > 0 then
      postponed := postponed || leftover.id;
    elsif tried <= 32 and rebase.forward_key(leftover.key_task, leftover.key_hash, mode) then
      moved := moved + 1;
    else
      locked := locked || leftover.id;
    end if;
  end loop;
  if postponed is not null then
    insert into rebase.nudges (job) select distinct unnest(postponed);
  end if;
  if unreceived <> '[]' then
    perform set_config('rebase.unreceived', unreceived::text, true);
  end if;
end
$$;
revoke all on function rebase.forward_signals from public;

-- Takes the key from the signals of a deleted job that had not succeeded, so that the pass deletes them. A signal that
-- is committed later counts as sent after the deletion, and starts a job.
create or replace function rebase.unkey_signals() returns trigger
  language plpgsql security definer
  set search_path = pg_catalog, pg_temp
  set enable_seqscan = off set jit = off set plan_cache_mode = force_generic_plan
as $$
begin
  update rebase.steps e set key_task = null, key_hash = null, item = null where e.job = old.id and e.kind = 'signal' and e.item is not null;
  return null;
end
$$;
revoke all on function rebase.unkey_signals from public;

create or replace trigger rebase_unkeyed after delete on rebase.jobs
  for each row when (old.key_hash is not null and old.status <> 'succeeded') execute function rebase.unkey_signals();
