-- Topics. An event becomes one job for each task that subscribes to its topic.

create table rebase.subscriptions (
  topic      text collate "C",
  task       text collate "C",
  created_at timestamptz not null default statement_timestamp(),
  primary key (topic, task)
);

-- Inserts a job for each task that subscribes to the topic, and returns their number. The other parameters are those of
-- rebase.enqueue. The key of each job begins with the topic, so a task that subscribes to two topics gets the events of
-- both.
create or replace function rebase.publish(
  topic           text,
  payload         jsonb default 'null',
  run_at          timestamptz default null,
  delay           interval default '0',
  max_attempts    integer default null,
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
    insert into rebase.jobs as j (task, lane, payload, meta, run_at, max_attempts, slot_zone, idempotency_key, key_hash)
    select s.task, coalesce(publish.lane, ''), checked, publish.meta,
      greatest(coalesce(publish.run_at, statement_timestamp() + publish.delay), statement_timestamp()),
      coalesce(publish.max_attempts, 3), case publish.max_attempts when 3 then '' end, key, substring(sha256(convert_to(key, 'UTF8')) from 1 for 16)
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

-- The end of a job is an event of the topic "failed:" or "cancelled:" and its task. That job is the source of the
-- subscribers' jobs. Their keys contain the topic, the id of the source and a further number, so no column is needed.
-- Workers publish dead letters; see internal/store/insert/publish.go. A trigger publishes cancellations, because any
-- role and any release can cancel a job.

-- Makes retention keep the source until the job has succeeded. The row is that of a dependency that is already met, so
-- passes ignore it, and the retention of every release respects it. The job must be marked as detailed, so that the row
-- is deleted with it.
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

-- Inserts a job for each task that subscribes to the cancellation. A job can be cancelled twice without a run in
-- between, so each key ends with the id of its own job. A chain of events ends after ten, as in hopsSQL.
--
-- In the session of a worker, the mode of rebase.wake is 2. The worker or its pass wakes the subscribers.
--
-- Housekeeping can turn the events of its own transaction off, with the setting rebase.publish_cancellations.
create or replace function rebase.publish_cancellation() returns trigger
  language plpgsql security definer
  set search_path = pg_catalog, pg_temp
  set enable_seqscan = off set jit = off set plan_cache_mode = force_generic_plan
as $$
declare
  its_topic constant text := 'cancelled:' || new.task;
  subscribers constant text[] := array(select s.task from rebase.subscriptions s where s.topic = its_topic collate "C" order by s.task);
  link bigint := new.id; key text := new.idempotency_key; subscriber text; made bigint;
begin
  if subscribers = '{}' or lower(current_setting('rebase.publish_cancellations', true)) in ('off', 'false', 'no', '0') then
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
      -- see rebase.keep_source
      insert into rebase.dependencies (job, awaited, n, outcome) values (made, new.id, 0, 'succeeded');
    end if;
    perform rebase.wake(subscriber, rebase.notify_mode());
  end loop;
  return null;
end
$$;
revoke all on function rebase.publish_cancellation from public;

create or replace trigger rebase_cancelled after update of finished_at on rebase.jobs
  for each row when (new.status = 'cancelled' and old.finished_at is null) execute function rebase.publish_cancellation();

-- Takes back the event of a job that this transaction has cancelled and then deleted. Delete, in every release, first
-- cancels a waiting job that has a key. xmin excludes the event of another transaction, which has cancelled the job
-- after this one began.
create or replace function rebase.withdraw_cancellation() returns trigger
  language plpgsql security definer
  set search_path = pg_catalog, pg_temp
  set enable_seqscan = off set jit = off set plan_cache_mode = force_generic_plan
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

-- Wakes the subscribers of those of the jobs that are cancelled, and returns the number of their tasks. A pass calls it
-- for the jobs that it may have cancelled.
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
