-- The steps, waits and signals of jobs.
--
-- Only the attempt that holds the job writes steps and waits, under the lock of the job's row. The functions have their
-- own settings, because they run on the application's connections. All but rebase.signal have the privileges of their
-- caller.
--
-- A job that must wait is snoozed until its deadline. Its worker stores the name in conditions.awaits, which inserts a
-- nudge, and each signal also inserts one. The transaction that commits last makes a pass see both, and the pass makes
-- the job due; see passes.sql.

-- The kinds of rows are:
--   code    value is the TaskOptions.Version that began the job, or that has stored the patch with the name; see path.sql
--   failed  a step without whose value a run has begun a wait; see path.sql
--   reset   n is the number of runs after which Replace has deleted the job's version; see path.sql
--   step    the value of a step
--   signal  a signal that the job has not received yet; n orders the signals, so senders never conflict
--   try     the failed tries of a step; see tries.sql. If the step has succeeded since, it also has a row of the kind
--           step
--   wait    the nth wait of a name; value is null while it is open, [v] after a signal, and [] after the timeout.
--           rebase.wait_of says what it waits for
-- The table has one index for jobs, so a plan for a small table also fits a large one.
create table rebase.steps (
  job      bigint,
  n        bigint default 0,
  at       timestamptz not null default statement_timestamp(),
  -- deadline: of a wait, null for children; or the time of the next try, null after the last one
  deadline timestamptz,
  sleeps   boolean not null default false, -- the wait is a Sleep
  kind     text collate "C",
  name     text collate "C",               -- '' in a wait for children
  value    json,                           -- not jsonb, because later runs must get the same bytes as the first one
  key_task text collate "C",               -- these three belong to a signal to a key, whose wait keeps key_task; see signals.sql
  key_hash bytea,
  item     jsonb,
  -- size: of a step's value in bytes, so that no reader has to decompress it; null before version 23
  size     integer,
  tries    integer,                        -- the number of failed tries
  error    text,                           -- of the latest try
  kept     boolean,                        -- true if a retry of the job must not delete the failure; also see path.sql
  signals  text[] collate "C",             -- null except in the waits of children.sql
  children bigint[],                       -- the same; the step of a Start also lists its child, except in rows of schema version 29
  skippable boolean,                       -- true if a run need not reach the row; see path.sql
  marked   boolean,                        -- true if a checked run has stored the wait; false if the row precedes migration 32
  received timestamptz,                    -- when a signal ended the wait; null if that was before version 32; see edit.sql
  primary key (job, kind, name, n)
) with (autovacuum_vacuum_scale_factor = 0.02, autovacuum_vacuum_threshold = 1000, autovacuum_vacuum_cost_delay = 1);

-- The signals of a key. Only the statements of signals.sql have the predicate.
create index steps_keyed on rebase.steps (key_hash) where key_hash is not null;

-- Describes a row of the kind wait, given its columns. No other statement derives this from them.
--   kind       the call that has stored the row, as a StepKind of package rebase
--   waits_for  a value of Filter.WaitsFor; a Select with a signal counts as a wait for a signal
--   ended_by   the signals that end the wait
-- The function has no settings and is not strict, so that the planner inlines it.
create or replace function rebase.wait_of(name text, sleeps boolean, deadline timestamptz, signals text[], children bigint[])
  returns table (kind text, waits_for text, ended_by text[])
  language sql immutable
begin atomic
  select
    case when name = '' then 'children' when sleeps then 'sleep' when children is null then 'await' when deadline is null then 'child' else 'select' end,
    case when name = '' or cardinality(signals) = 0 then 'children' when sleeps then 'sleep' else 'signal' end,
    case when name <> '' then coalesce(signals, array[name]) end;
end;
grant execute on function rebase.wait_of to public;

-- Locks the job, and marks it as detailed, so that its rows are deleted with it. If the attempt with the token has lost
-- the job, the error RB001 also prevents a commit that was sent in the same batch. With "completed", the attempt may
-- have called CompleteTx.
create or replace function rebase.hold_job(job bigint, token bigint, completed boolean) returns void
  language plpgsql
as $$
declare
  marked boolean;
begin
  select j.detailed from rebase.jobs j
  where j.id = job and (j.fence = token or completed and j.fence = -token and j.status = 'succeeded')
  for no key update into marked;
  if not found then
    raise exception 'the attempt no longer holds job %', job using errcode = 'RB001';
  end if;
  if marked is null then
    update rebase.jobs j set detailed = true where j.id = job;
  end if;
end
$$;
grant execute on function rebase.hold_job to public;

-- Stores the value of a step for the attempt with the token.
create or replace function rebase.store_step(job bigint, token bigint, name text, value text) returns void
  language plpgsql
  set search_path = pg_catalog, pg_temp
  set enable_seqscan = off set jit = off
as $$
begin
  perform rebase.hold_job(job, token, true);
  insert into rebase.steps (job, kind, name, value, size) values (job, 'step', name, value::json, octet_length(value));
end
$$;
grant execute on function rebase.store_step to public;

-- Makes the attempt with the token the first one of its job, for TaskOptions.PerStep. The statement that stores the
-- progress calls it, so the reaper finds the same count after a crash. It returns true.
create or replace function rebase.renew_attempts(job bigint, token bigint) returns boolean
  language plpgsql
  set search_path = pg_catalog, pg_temp
  set enable_seqscan = off set jit = off
as $$
begin
  update rebase.jobs j set attempts = 1, setbacks = 0 where j.id = job and j.fence = token;
  return true;
end
$$;
grant execute on function rebase.renew_attempts to public;

-- Returns a value that rebase.read_path has left out, or null if it no longer exists.
create or replace function rebase.stored_value(of_job bigint, waits boolean, of_name text, nth bigint) returns text
  language plpgsql stable
  set search_path = pg_catalog, pg_temp
  set enable_seqscan = off set jit = off
as $$
begin
  return (
    select e.value::text from rebase.steps e
    where e.job = of_job and e.kind = case when waits then 'wait' else 'step' end and e.name = of_name and e.n = nth);
end
$$;
grant execute on function rebase.stored_value to public;

-- Begins or continues the nth wait for the signal "name", or for the children if the name is ''. It returns the
-- outcome, or the microseconds for which the job must wait. A signal that was sent after the deadline stays for the
-- next wait.
create or replace function rebase.await(job bigint, token bigint, name text, nth bigint, timeout interval, sleeps boolean, out outcome text, out remaining bigint)
  language plpgsql
  set search_path = pg_catalog, pg_temp
  set enable_seqscan = off set enable_bitmapscan = off set jit = off
as $$
#variable_conflict use_column
declare
  ends timestamptz; receipt timestamptz; its_key_task text;
begin
  perform rebase.hold_job(await.job, token, false);
  select e.value, e.deadline from rebase.steps e where e.job = await.job and e.kind = 'wait' and e.name = await.name and e.n = nth into outcome, ends;
  if outcome is not null then
    return;
  end if;
  ends := coalesce(ends, statement_timestamp() + timeout);
  if await.name = '' then
    select '[null]' where (
      select k.id from rebase.details k -- as in rebase.ready
      where k.parent between await.job and await.job and not k.ended
      order by k.parent desc, k.id desc limit 1) is null
    into outcome;
  else
    delete from rebase.steps e
    where e.ctid = (
      select x.ctid from rebase.steps x
      where x.job = await.job and x.kind = 'signal' and x.name = await.name and x.at <= ends
      order by x.n limit 1)
    returning '[' || e.value::text || ']', statement_timestamp(), e.key_task into outcome, receipt, its_key_task;
  end if;
  if outcome is null and ends <= statement_timestamp() then
    outcome := '[]';
  end if;
  remaining := case when outcome is null then extract(epoch from ends - statement_timestamp()) * 1000000 end;
  insert into rebase.steps (job, kind, name, n, deadline, sleeps, value, received, key_task)
  values (await.job, 'wait', await.name, nth, case when await.name <> '' then ends end, await.sleeps, outcome::json, receipt, its_key_task)
  on conflict (job, kind, name, n) do update
  set value = excluded.value, received = excluded.received, key_task = excluded.key_task where excluded.value is not null;
end
$$;
grant execute on function rebase.await to public;

-- Sends a signal, and returns the job's status. The signal is stored if that is pending, running or failed. The result
-- is null if the job does not exist, and 'full' if 1,000 signals are waiting, which is as many as a job can receive.
-- mode is as in rebase.wake.
--
-- It locks no row. If the job is deleted at the same time, the nudge makes a pass delete the signal.
create or replace function rebase.signal(job bigint, name text, value jsonb default 'null', mode integer default 0) returns text
  language plpgsql security definer
  set search_path = pg_catalog, pg_temp
  set enable_seqscan = off set enable_bitmapscan = off set jit = off
as $$
declare
  printed constant text := coalesce(value, 'null')::text;
  bytes integer := octet_length(printed);
  frame text; its_status text; its_task text;
begin
  if coalesce(octet_length(name), 0) not between 1 and 255 then
    raise exception 'name: it has % bytes, and must have 1 to 255', coalesce(octet_length(name), 0) using errcode = 'invalid_parameter_value';
  end if;
  if name collate "C" ~ E'[\\u0001-\\u001f\\u007f]' or getdatabaseencoding() = 'UTF8' and name collate "C" ~ E'[\\u0080-\\u009f]' then
    raise exception 'name: it has a control character' using errcode = 'invalid_parameter_value';
  end if;
  if bytes between 65537 and 131072 then -- the blanks that PostgreSQL prints after commas and colons do not count
    frame := regexp_replace(printed collate "C", E'"(?:[^"\\\\]|\\\\.)*"', '', 'g');
    bytes := bytes - length(frame) + length(replace(frame, ' ', ''));
  end if;
  if bytes > 65536 then
    raise exception 'value: it has % bytes, and may have 65536', bytes using errcode = 'program_limit_exceeded';
  end if;

  select j.status, j.task from rebase.jobs j where j.id = job into its_status, its_task;
  if its_status is null or its_status in ('succeeded', 'cancelled') then
    return its_status;
  end if;
  if (select count(*) from rebase.steps e where e.job = signal.job and e.kind = 'signal') >= 1000 then
    return 'full';
  end if;
  insert into rebase.steps (job, kind, name, n, value) values (job, 'signal', name, nextval('rebase.jobs_id_seq'), printed::json);
  insert into rebase.nudges (job) values (job);
  perform rebase.wake(its_task, mode);
  return its_status;
end
$$;
revoke all on function rebase.signal from public;

-- A role that may write jobs through the owner's default privileges may also send signals, which a worker needs.
do $$
declare
  writer text;
begin
  for writer in
    select distinct case when a.grantee = 0 then 'public' else a.grantee::regrole::text end
    from pg_catalog.pg_class c
    cross join lateral pg_catalog.aclexplode(c.relacl) a
    where c.oid = 'rebase.jobs'::regclass and a.privilege_type in ('INSERT', 'UPDATE')
  loop
    execute pg_catalog.format('grant execute on function rebase.signal to %s', writer);
  end loop;
end $$;
