-- Topics. An event becomes one job for each task that subscribes to its topic.

create table rebase.subscriptions (
  topic      text collate "C",
  task       text collate "C",
  created_at timestamptz not null default statement_timestamp(),
  primary key (topic, task)
);

-- Inserts a job for each task that subscribes to the topic, and returns their number. The other parameters are those of rebase.enqueue.
-- The key of each job begins with the topic, so a task that subscribes to two topics gets the events of both.
create or replace function rebase.publish(
  topic           text,
  payload         jsonb default 'null',
  run_at          timestamptz default null,
  delay           interval default '0',
  max_attempts    integer default 3,
  idempotency_key text default null,
  lane            text default '',
  meta            jsonb default null
) returns integer
  language plpgsql volatile security definer
  set search_path = pg_catalog, pg_temp
as $$
#variable_conflict use_column
declare
  checked jsonb := rebase.checked(publish.topic, publish.lane, publish.max_attempts, coalesce(publish.payload, 'null'), publish.meta);
  key     text := publish.topic || ':' || nullif(publish.idempotency_key, '');
  made    integer;
  asked   bigint;
begin
  with new as (
    insert into rebase.jobs as j (task, lane, payload, meta, run_at, max_attempts, idempotency_key, key_hash)
    select s.task, coalesce(publish.lane, ''), checked, publish.meta, coalesce(publish.run_at, statement_timestamp() + coalesce(publish.delay, '0')),
      coalesce(publish.max_attempts, 3), key, substring(sha256(convert_to(key, 'UTF8')) from 1 for 16)
    from rebase.subscriptions s
    where s.topic = publish.topic
    order by s.task
    on conflict (task, key_hash) where finished_at is null and key_hash is not null do nothing
    returning j.task
  )
  select count(*), count(rebase.wake(new.task, 0)) from new into made, asked;
  return made;
end
$$;
revoke all on function rebase.publish from public;

-- The end of a job is an event of the topic "failed:" or "cancelled:" and its task. That job is the source of the subscribers' jobs. Their
-- keys contain the topic, the id of the source and a further number, so no column is needed. Workers publish dead letters; see
-- internal/insert/publish.go. A trigger publishes cancellations, because any role and any release can cancel a job.

-- Makes retention keep the source until the job has succeeded. The row is that of a dependency that is already met, so passes ignore it,
-- and the retention of every release respects it. The job must be marked as detailed, so that the row is deleted with it.
create or replace function rebase.keep_source(job bigint, source bigint) returns boolean
  language plpgsql security definer
  set search_path = pg_catalog, pg_temp
as $$
begin
  perform rebase.require_operator();
  insert into rebase.dependencies (job, awaited, n, outcome) values (job, source, 0, 'succeeded') on conflict do nothing;
  return found;
end
$$;
grant execute on function rebase.keep_source to public;

-- Inserts a job for each task that subscribes to the cancellation. A job can be cancelled twice without a run in between, so each key ends
-- with the id of its own job. A chain of events ends after ten, as in hopsSQL.
--
-- In the session of a worker, the mode of rebase.wake is 2. The worker or its pass wakes the subscribers.
create or replace function rebase.publish_cancellation() returns trigger
  language plpgsql security definer
  set search_path = pg_catalog, pg_temp
  set enable_seqscan = off set jit = off
as $$
declare
  its_topic constant text := 'cancelled:' || new.task;
  subscribers constant text[] := array(select s.task from rebase.subscriptions s where s.topic = its_topic collate "C" order by s.task);
  link bigint := new.id; key text := new.idempotency_key; subscriber text; made bigint;
begin
  if subscribers = '{}' then
    return null;
  end if;
  for hops in 1 .. 10 loop
    select p.id, p.idempotency_key from rebase.jobs p
    where p.id = substring(key from '^(?:failed|cancelled):.*:([0-9]{1,18}):[0-9]+$')::bigint and p.id + 0 < link
    into link, key;
    exit when not found;
    if hops = 10 then
      raise warning 'rebase: the cancellation of job % was not published, because its chain of events is too long', new.id;
      return null;
    end if;
  end loop;
  foreach subscriber in array subscribers loop
    made := nextval('rebase.jobs_id_seq');
    key := format('%s:%s:%s', its_topic, new.id, made);
    insert into rebase.jobs (id, task, lane, payload, meta, idempotency_key, key_hash, detailed)
    values (made, subscriber, new.lane, new.payload, new.meta, key, substring(sha256(convert_to(key, 'UTF8')) from 1 for 16), true)
    on conflict (task, key_hash) where finished_at is null and key_hash is not null do nothing;
    if found then
      insert into rebase.dependencies (job, awaited, n, outcome) values (made, new.id, 0, 'succeeded'); -- see rebase.keep_source
    end if;
    perform rebase.wake(subscriber, rebase.notify_mode());
  end loop;
  return null;
end
$$;
revoke all on function rebase.publish_cancellation from public;

create or replace trigger rebase_cancelled after update of finished_at on rebase.jobs
  for each row when (new.status = 'cancelled' and old.finished_at is null) execute function rebase.publish_cancellation();

-- Takes back the event of a job that this transaction has cancelled and then deleted. Delete, in every release, first cancels a waiting
-- job that has a key. xmin excludes the event of another transaction, which has cancelled the job after this one began.
create or replace function rebase.withdraw_cancellation() returns trigger
  language plpgsql security definer
  set search_path = pg_catalog, pg_temp
  set enable_seqscan = off set jit = off
as $$
begin
  delete from rebase.jobs j
  where j.id = any(array(select e.job from rebase.dependencies e where e.awaited = old.id and e.n + 0 = 0 and e.xmin = pg_current_xact_id()::xid));
  return null;
end
$$;
revoke all on function rebase.withdraw_cancellation from public;

create or replace trigger rebase_withdrawn after delete on rebase.jobs
  for each row when (old.status = 'cancelled' and old.finished_at >= now()) execute function rebase.withdraw_cancellation();

-- Wakes the subscribers of those of the jobs that are cancelled, and returns the number of their tasks. A pass calls it for the jobs that
-- it may have cancelled.
create or replace function rebase.wake_subscribers(ids bigint[], mode integer) returns integer
  language plpgsql
as $$
declare
  tasks text[];
begin
  if (select s.task from rebase.subscriptions s where s.topic > 'cancelled:' and s.topic < 'cancelled;' limit 1) is null then
    return 0;
  end if;
  tasks := array(
    select distinct s.task
    from unnest(ids) i (id)
    cross join lateral (select p.task, p.status from rebase.jobs p where p.id = i.id limit 1) j
    cross join lateral (select p.task from rebase.subscriptions p where p.topic = 'cancelled:' || j.task offset 0) s
    where j.status = 'cancelled');
  perform rebase.wake(t.task, mode) from unnest(tasks) t (task);
  return cardinality(tasks);
end
$$;
revoke all on function rebase.wake_subscribers from public;

-- Signals to a key. Such a signal is an ordinary row of rebase.steps, which also has a key_hash and an item: the job to make if the key has
-- none. It is left over if its job has succeeded or no longer exists, and then moves to the job that has the key.
--
-- It is received at most once. It is one row, which only moves; rebase.await deletes it in the transaction that stores the outcome of the
-- wait, and both changes need the lock of that row.
--
-- It is not lost. Its sender commits a nudge with it, and the pass for that nudge reads the job's status after that commit:
--   The job has succeeded, or is missing:  this pass moves the signal, or puts it off with a new nudge.
--   The job is marked as detailed:         its end inserts a nudge, so a later pass finds it in the first case.
--   The job is not marked:                 the pass marks it under its lock, and reads the status again; one of the above applies.
-- The job to which it moves gets a nudge or is new and marked, so the same holds there. No other statement deletes a signal that has a key_hash.
--
-- It keeps its order, which is n. Senders and passes move all signals that are left over for a key in one transaction, and a sender does so
-- before it adds its own. So a job that has not ended never has a signal without the earlier ones.
--
-- There are three exceptions. A signal stays with a job that is cancelled or is a dead letter. It is deleted with a job that has not
-- succeeded. And the oldest signal loses its key when a pass makes a job for it: otherwise a handler that never receives it would run
-- indefinitely. Its n becomes negative, so that no signal of a slower transaction goes before it.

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

-- Moves the signals that are left over for a key to the job "holder". If another transaction is moving a signal, the lock waits for it.
-- That transaction's job may also have ended, so the function repeats until no signal is left over.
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

-- Sends a signal to the key of an item that the caller has just enqueued. holder is the job that had the key then, or 0 if it had already
-- ended. The result is false if 1,000 signals are waiting. mode is as in rebase.wake, and the other parameters are columns of the item.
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
      'lane', lane, 'payload', payload, 'meta', meta, 'run_at', run_at, 'max_attempts', max_attempts, 'slot_zone', slot_zone, 'key', idempotency_key));
  end if;
  insert into rebase.nudges (job) values (holder);
  perform rebase.wake(task, mode);
  return fits;
end
$$;
grant execute on function rebase.signal_key to public;

-- Moves the signals that are left over for a key to its job, which it makes from the item of the oldest signal if necessary. It reports
-- false if another pass must try again: an enqueue with Replace is about to become the key's job, or another transaction has inserted that
-- job or locked a signal. An insert cannot skip a lock, so the function waits, but only briefly.
create or replace function rebase.forward_key(its_task text, hash bytea, mode integer) returns boolean
  language plpgsql
  set lock_timeout = '5ms'
as $$
declare
  ended constant bigint[] := rebase.left_over(its_task, hash);
  holder bigint; made bigint;
begin
  if ended = '{}' then
    return true;
  end if;
  select j.id from rebase.jobs j where j.task = its_task collate "C" and j.key_hash = hash and j.finished_at is null into holder;
  if holder is null and (select r.id from rebase.replacements r where r.task = its_task collate "C" and r.key_hash = hash limit 1) is null then
    insert into rebase.jobs as j (task, lane, payload, meta, run_at, max_attempts, slot_zone, idempotency_key, key_hash, detailed)
    select its_task, s.item ->> 'lane', s.item -> 'payload', nullif(s.item -> 'meta', 'null'), greatest((s.item ->> 'run_at')::timestamptz, statement_timestamp()),
      (s.item ->> 'max_attempts')::integer, s.item ->> 'slot_zone', s.item ->> 'key', hash, true
    from (
      select e.item from rebase.steps e
      where e.key_hash = hash and e.key_task = its_task collate "C" and array_position(ended, e.job) is not null
      order by e.n limit 1 for update) s
    on conflict (task, key_hash) where finished_at is null and key_hash is not null do nothing
    returning j.id into made;
    holder := made;
  end if;
  if holder is null then
    return false;
  end if;
  perform rebase.move_signals(its_task, hash, holder);
  if made is null then
    insert into rebase.nudges (job) values (holder);
  else
    update rebase.steps e set n = -e.n, key_task = null, key_hash = null, item = null
    where e.ctid = (select x.ctid from rebase.steps x where x.job = made order by x.n limit 1);
    perform rebase.wake(its_task, mode);
  end if;
  return true;
exception when lock_not_available then
  return false;
end
$$;
revoke all on function rebase.forward_key from public;

-- Handles the signals that those of the jobs have left that have succeeded or are missing. It returns the number of the keys whose signals
-- it has moved, and the jobs that need another pass. For the worker's log, the setting rebase.unreceived lists the other signals of the
-- jobs that have succeeded.
--
-- A pass tries 32 keys, because each is a subtransaction and can wait. It takes them at random, so that locked keys do not starve the
-- others. A new nudge covers the rest.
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

-- Takes the key from the signals of a deleted job that had not succeeded, so that the pass deletes them. A signal that is committed later
-- counts as sent after the deletion, and starts a job.
create or replace function rebase.unkey_signals() returns trigger
  language plpgsql security definer
  set search_path = pg_catalog, pg_temp
  set enable_seqscan = off set jit = off
as $$
begin
  update rebase.steps e set key_task = null, key_hash = null, item = null where e.job = old.id and e.kind = 'signal' and e.item is not null;
  return null;
end
$$;
revoke all on function rebase.unkey_signals from public;

create or replace trigger rebase_unkeyed after delete on rebase.jobs
  for each row when (old.key_hash is not null and old.status <> 'succeeded') execute function rebase.unkey_signals();
