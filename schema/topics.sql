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
