-- Replace and Debounce: enqueues that find their idempotency key taken and must not be dropped.
--
-- Such an enqueue only inserts a row, so it waits for no other session and delays none. Workers and operators apply the
-- rows later, key by key; see internal/upkeep/replace:
--   The job with the key is waiting:  it gets the fields of the newest row.
--   The job is running:               the newest row stays until the attempt has ended.
--   The job has ended:                the rows become a new job.
--
-- Updating the job directly would make such enqueues wait for each other, and would miss a job that has just been
-- claimed. A claim skips a job that has replacements. That rule alone would starve a key that is enqueued steadily. So
-- the claimer applies them immediately before its claim, and this claim ignores those that arrive in between.

-- The ids come from the sequence of the jobs, so a row can be compared with a job: the greater id is newer.
create table rebase.replacements (
  id           bigint not null default nextval('rebase.jobs_id_seq'::regclass),
  task         text collate "C" not null,
  lane         text collate "C" not null default '',
  key          text collate "C" not null,
  key_hash     bytea not null,
  payload      jsonb not null,
  meta         jsonb,
  max_attempts integer not null,
  slot_zone    text,
  run_at       timestamptz not null,
  -- The latest row determines the run time of a waiting job. Otherwise it is due at the earliest of all times. A time
  -- that is not in the future postpones nothing, or each enqueue would move the job to the end of its backlog.
  postpones    boolean not null,
  max_wait     interval,
  created_at   timestamptz not null default statement_timestamp(),
  expires_at   timestamptz,
  primary key (task, key_hash, id)
) with (fillfactor = 70, autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 500, autovacuum_vacuum_cost_delay = 0);

-- Like rebase.enqueue, but the payload is guaranteed to run after this commit, even if the key is taken. It returns the
-- id of the job that has the key, or null if that job has just ended.
create or replace function rebase.replace(
  task            text,
  idempotency_key text,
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
#variable_conflict use_column
declare
  hash bytea := substring(sha256(convert_to(replace.idempotency_key, 'UTF8')) from 1 for 16);
  job  bigint;
begin
  if coalesce(replace.idempotency_key, '') = '' then
    raise exception 'idempotency_key: it is missing' using errcode = 'invalid_parameter_value';
  end if;
  job := rebase.enqueue(replace.task, replace.payload, replace.run_at, replace.delay, replace.max_attempts, replace.idempotency_key, replace.lane, replace.meta);
  if job is null then
    insert into rebase.replacements (task, lane, key, key_hash, payload, meta, max_attempts, slot_zone, run_at, postpones)
    values (replace.task, coalesce(replace.lane, ''), replace.idempotency_key, hash, coalesce(replace.payload, 'null'), replace.meta, coalesce(replace.max_attempts, 3), case replace.max_attempts when 3 then '' end,
      greatest(coalesce(replace.run_at, statement_timestamp() + replace.delay), statement_timestamp()), coalesce(replace.run_at > statement_timestamp(), false));
    perform rebase.wake(replace.task, 0);
    select j.id from rebase.jobs j where j.task = replace.task and j.key_hash = hash and j.finished_at is null and j.key_hash is not null into job;
  end if;
  return job;
end
$$;
revoke all on function rebase.replace from public;

-- Like rebase.replace, but the job is due when no call has come for the given time, at the latest max_wait after the
-- first call.
create or replace function rebase.debounce(
  task            text,
  idempotency_key text,
  debounce        interval,
  payload         jsonb default 'null',
  max_wait        interval default null,
  max_attempts    integer default null,
  lane            text default '',
  meta            jsonb default null
) returns bigint
  language plpgsql volatile security definer
  set search_path = pg_catalog, pg_temp
  set enable_seqscan = off
  set jit = off
as $$
#variable_conflict use_column
declare
  hash bytea := substring(sha256(convert_to(debounce.idempotency_key, 'UTF8')) from 1 for 16);
  job  bigint;
begin
  if coalesce(debounce.idempotency_key, '') = '' then
    raise exception 'idempotency_key: it is missing' using errcode = 'invalid_parameter_value';
  end if;
  perform rebase.check_span('debounce', debounce.debounce), rebase.check_span('max_wait', coalesce(debounce.max_wait, '0'));
  job := rebase.enqueue(debounce.task, debounce.payload, null, least(debounce.debounce, debounce.max_wait), debounce.max_attempts, debounce.idempotency_key, debounce.lane, debounce.meta);
  if job is null then
    insert into rebase.replacements (task, lane, key, key_hash, payload, meta, max_attempts, slot_zone, run_at, postpones, max_wait)
    values (debounce.task, coalesce(debounce.lane, ''), debounce.idempotency_key, hash, coalesce(debounce.payload, 'null'), debounce.meta, coalesce(debounce.max_attempts, 3), case debounce.max_attempts when 3 then '' end,
      statement_timestamp() + least(debounce.debounce, debounce.max_wait), true, debounce.max_wait);
    perform rebase.wake(debounce.task, 0);
    select j.id from rebase.jobs j where j.task = debounce.task and j.key_hash = hash and j.finished_at is null and j.key_hash is not null into job;
  end if;
  return job;
end
$$;
revoke all on function rebase.debounce from public;

-- Raises an error unless the role of the session may change jobs. current_user would be the owner of the calling
-- function.
--
-- The next functions call it in place of a grant. They have the privileges of their owner, because an operator may
-- change jobs, but not rebase.replacements or rebase.details.
create or replace function rebase.require_operator() returns void
  language plpgsql stable
  set search_path = pg_catalog, pg_temp
as $$
begin
  if not has_any_column_privilege(coalesce(nullif(current_setting('role'), 'none'), session_user), 'rebase.jobs', 'update') then
    raise exception 'permission denied for table jobs' using errcode = 'insufficient_privilege';
  end if;
end
$$;
revoke all on function rebase.require_operator from public;

-- Takes one step for the given keys: it makes their jobs or, without make, changes their waiting jobs. It does nothing
-- unless it gets the lock. behind lists the positions of the keys that need another step, and jobs the ids of the jobs.
-- Both are JSON.
--
-- Only a transaction whose jobs no other session can see may pass false for "alone", and so skip the lock.
create or replace function rebase.apply_keys(tasks text[], hashes bytea[], mode integer, make boolean, alone boolean, out locked boolean, out behind text, out jobs text)
  language plpgsql volatile security definer
  set search_path = pg_catalog, pg_temp
as $$
#variable_conflict use_column
declare
  unused   text;
  replaced bigint[];
  forgot   boolean;
  versioned bigint[];
begin
  perform rebase.require_operator();

  -- The statements pass their results on in settings of the transaction: rebase.replace, rebase.behind, rebase.parked
  -- and rebase.replaced. The lock needs a statement of its own. With an older snapshot, an older payload could
  -- overwrite a newer one.
  select set_config('rebase.replace', (case when alone is false then true else pg_try_advisory_xact_lock(7238, 0) end)::text, true)::boolean
  into locked;

  -- The oldest rows of each key become one: the newest of them, with the earliest times and the last lane that was
  -- named. If some rows have followed a Restart of the job, only their times count. All keys together delete at most
  -- 5,000 rows.
  with oldest as materialized (
    select u.ord, x.*
    from rows from (unnest($1::text[]), unnest($2::bytea[])) with ordinality as u (task, hash, ord)
    cross join lateral (
      select array_agg(y.ctid order by y.id desc) as places,
        coalesce(min(y.created_at) filter (where y.follows), min(y.created_at)) as since,
        coalesce(min(y.run_at) filter (where y.follows), min(y.run_at)) as due,
        (array_agg(y.lane order by y.id desc) filter (where y.lane <> ''))[1] as lane
      from (
        select r.ctid, r.id, r.created_at, r.run_at, r.lane, r.created_at >= (
          select case when p.history -> -1 ->> 'outcome' = 'restarted' then (p.history -> -1 ->> 'ended_at')::timestamptz end
          from rebase.jobs p
          where p.task = u.task and p.key_hash = u.hash and p.finished_at is null and p.key_hash is not null
          limit 1) as follows
        from rebase.replacements r
        where r.task = u.task and r.key_hash = u.hash
        order by r.id
        limit 1 + 5000 / cardinality($1::text[])
      ) y
      having count(*) > 1
    ) x
    where current_setting('rebase.replace', true) = 'true'
  ), gone as (
    delete from rebase.replacements r
    where r.ctid = any(array(select unnest(o.places[2:]) from oldest o))
  ), kept as (
    update rebase.replacements r
    set created_at = o.since, run_at = case when r.postpones then r.run_at else o.due end, lane = coalesce(o.lane, '')
    from oldest o
    where r.ctid = o.places[1]
  )
  select set_config('rebase.behind', to_jsonb(array(select o.ord from oldest o where cardinality(o.places) > 5000 / cardinality($1::text[])))::text, true)
  into behind;

  -- The following statements take the oldest row of a key. Rows that have arrived since the fold belong to the next
  -- step. max_wait is converted to seconds and limited, because a stored interval can exceed the range of times.
  if make then
    -- The insert waits for transactions that are making a job with the same key. The job gets the id of the row, so
    -- that rows which are committed later can be compared with it.
    with made as (
      insert into rebase.jobs as j (id, task, lane, payload, meta, run_at, max_attempts, slot_zone, idempotency_key, key_hash, created_at, updated_at, expires_at)
      select l.id, l.task, l.lane, l.payload, l.meta,
        least(l.run_at, l.created_at + greatest(least(extract(epoch from l.max_wait), 1e12), 0) * interval '1 second'),
        l.max_attempts, l.slot_zone, l.key, l.key_hash, l.created_at, l.created_at, l.expires_at
      from rows from (unnest($1::text[]), unnest($2::bytea[])) with ordinality as u (task, hash, ord)
      cross join lateral (select * from rebase.replacements r where r.task = u.task and r.key_hash = u.hash order by r.id limit 1) l
      where current_setting('rebase.replace', true) = 'true' and not (select current_setting('rebase.behind', true)::jsonb) @> to_jsonb(u.ord)
      and (
        select p.id from rebase.jobs p
        where p.task = u.task and p.key_hash = u.hash and p.finished_at is null and p.key_hash is not null
        limit 1) is null
      order by l.task, l.key_hash
      on conflict (task, key_hash) where finished_at is null and key_hash is not null do nothing
      returning j.id, j.task, j.key_hash, rebase.remind(j.id, j.expires_at)
    ), gone as (
      delete from rebase.replacements r
      where r.ctid = any(array(
        select (select x.ctid from rebase.replacements x where x.task = m.task and x.key_hash = m.key_hash and x.id = m.id) from made m))
    )
    select to_jsonb(array(select m.id from made m))::text, count(rebase.wake(t.task, $3::int))
    from (select m.task from made m group by m.task) t
    into jobs, unused;
    return;
  end if;

  -- The jobs that are parked for their children.
  select set_config('rebase.parked', array(
    select j.id
    from rows from (unnest($1::text[]), unnest($2::bytea[])) as u (task, hash)
    cross join lateral (
      select p.id, p.detailed, p.run_at from rebase.jobs p
      where p.task = u.task and p.key_hash = u.hash and p.finished_at is null and p.key_hash is not null
      limit 1
    ) j
    where j.detailed and j.run_at = '9999-12-31 00:00Z' and (select d.waits from rebase.details d where d.id = j.id))::text, true)
  into unused;

  -- A row that is older than the job, which was made directly in the meantime, can only bring the job forward. A parked
  -- job keeps its time. Two kinds of jobs keep their attempts, because they would otherwise fail indefinitely: a job
  -- whose worker died, which also keeps its backoff of at most an hour, and a job that was enqueued during its last
  -- attempt for a time after its retry. A row that is older than a Restart can only postpone the job. The time of a
  -- restarted job is its wanted start; see moves.sql.
  --
  -- A job does not store the time of its first unseen enqueue, so max_wait counts from the end of its last run. A run
  -- that ends in a wait adds no entry to the history, but it sets updated_at and leaves a negative fence. A job that
  -- was given back has the fence 0. This statement must not set updated_at, or each enqueue would move the deadline.
  with waiting as materialized (
    select l.*, j.ctid as job, l.id > j.id as newer,
      case
        when j.id = any((select nullif(current_setting('rebase.parked', true), '')::bigint[])::bigint[]) or l.postpones and l.id < j.id then j.run_at
        when l.postpones then greatest(case when l.created_at < j.restarted_at then j.run_at end,
          least(l.run_at, greatest(coalesce(j.ended_at, j.created_at), j.seen_until) +
            greatest(least(extract(epoch from l.max_wait), 1e12), 0) * interval '1 second'))
        when l.created_at < j.restarted_at then j.run_at
        else least(j.run_at, l.run_at)
      end as due,
      not l.postpones and l.created_at < j.ended_at and l.run_at > j.run_at as retried
    from rows from (unnest($1::text[]), unnest($2::bytea[])) with ordinality as u (task, hash, ord)
    cross join lateral (select r.ctid as place, r.* from rebase.replacements r where r.task = u.task and r.key_hash = u.hash order by r.id limit 1) l
    cross join lateral (
      select p.ctid, p.id, p.created_at, (p.history -> -1 ->> 'ended_at')::timestamptz as ended_at,
        case when p.history -> -1 ->> 'outcome' = 'restarted' then (p.history -> -1 ->> 'ended_at')::timestamptz end as restarted_at,
        case when p.fence < 0 then least(p.updated_at, l.created_at) end as seen_until,
        coalesce(case when p.run_at = p.locked_until then (jsonb_path_query_array(p.history, '$[*].due') ->> -1)::timestamptz end, p.run_at) as run_at
      from rebase.jobs p
      where p.task = l.task and p.key_hash = l.key_hash and p.finished_at is null and p.key_hash is not null and p.fence <= 0
      limit 1
      for no key update skip locked
    ) j
    where current_setting('rebase.replace', true) = 'true' and not (select current_setting('rebase.behind', true)::jsonb) @> to_jsonb(u.ord)
  ), changed as (
    update rebase.jobs j
    set payload = case when w.newer then w.payload else j.payload end,
      meta = case when w.newer then w.meta else j.meta end,
      lane = case when w.newer and w.lane <> '' then w.lane else j.lane end,
      max_attempts = case when w.newer then w.max_attempts else j.max_attempts end,
      slot_zone = case when w.newer then w.slot_zone else j.slot_zone end,
      expires_at = case when w.newer then w.expires_at else j.expires_at end,
      attempts = case when not w.newer or j.crashes <> 0 or w.retried then j.attempts else 0 end,
      run_at = case when j.crashes = 0 then w.due else greatest(w.due, least(j.run_at, j.updated_at + interval '1 hour')) end
    from waiting w
    where j.ctid = w.job
    returning j.id, j.task, w.place, w.newer, rebase.remind(j.id, j.expires_at)
  ), gone as (
    delete from rebase.replacements r
    where r.ctid = any(array(select c.place from changed c))
  )
  select to_jsonb(array(select c.id from changed c))::text, count(rebase.wake(t.task, $3::int)),
    set_config('rebase.replaced', array(select c.id from changed c where c.newer)::text, true)
  from (select c.task from changed c group by c.task) t
  into jobs, unused, unused;

  -- The checkpoint, the progress, the steps, the waits and the version belong to the old payload. Signals stay.
  replaced := current_setting('rebase.replaced');
  if replaced = '{}' then
    return;
  end if;
  update rebase.details d set saved = null, progress = null where d.id = any(replaced) and (d.saved is not null or d.progress is not null);
  with gone as (
    delete from rebase.steps e where e.job = any(replaced) and e.kind <> 'signal' returning e.job, e.kind
  )
  select count(*) > 0, array_agg(distinct gone.job) filter (where gone.kind in ('code', 'reset')) from gone into forgot, versioned;
  if versioned is not null then -- see path.sql
    insert into rebase.steps (job, kind, name, n)
    select v.id, 'reset', '', (select j.runs from rebase.jobs j where j.id = v.id) from unnest(versioned) v (id);
  end if;
  if forgot then
    update rebase.conditions c set awaits = null where c.id = any(replaced) and c.awaits is not null;
  end if;
end
$$;
grant execute on function rebase.apply_keys to public;

-- rebase.apply_keys with the lock. Workers and operators call it. A further parameter would need a second function with
-- this name, and released binaries would then find neither.
create or replace function rebase.apply_replacements(tasks text[], hashes bytea[], mode integer, make boolean, out locked boolean, out behind text, out jobs text)
  language plpgsql volatile security definer
  set search_path = pg_catalog, pg_temp
as $$
begin
  select k.locked, k.behind, k.jobs from rebase.apply_keys(tasks, hashes, mode, make, true) k into locked, behind, jobs;
end
$$;
grant execute on function rebase.apply_replacements to public;

-- Deletes replacements of jobs that this transaction is about to cancel: those with the lane and the meta by which the
-- jobs were selected. The others survive the cancellation. Running jobs count only if running is true.
create or replace function rebase.cancel_replacements(ids bigint[], lane text, meta jsonb, running boolean) returns void
  language plpgsql volatile security definer
  set search_path = pg_catalog, pg_temp
as $$
begin
  perform rebase.require_operator(), set_config('rebase.keep_replacements', 'true', true);
  if not exists (select from rebase.replacements) then
    return;
  end if;
  delete from rebase.replacements r
  using unnest(ids) i (id), lateral (select p.task, p.key_hash, p.status from rebase.jobs p where p.id = i.id limit 1) j
  where r.task = j.task and r.key_hash = j.key_hash and (j.status = 'pending' or j.status = 'running' and running)
  and (cancel_replacements.lane in ('', r.lane) or r.lane = '' and j.status = 'pending')
  and (cancel_replacements.meta is null or r.meta @> cancel_replacements.meta);
end
$$;
grant execute on function rebase.cancel_replacements to public;

-- Deletes the replacements of a job that this statement has just cancelled. Otherwise they would become a new job. It
-- deletes nothing after rebase.cancel_replacements, which has already chosen the rows. It is public, because
-- rebase.cancel has the privileges of its caller.
create or replace function rebase.drop_replacements(job bigint) returns boolean
  language plpgsql volatile security definer
  set search_path = pg_catalog, pg_temp
as $$
begin
  delete from rebase.replacements r
  using rebase.jobs j
  where j.id = drop_replacements.job and j.status = 'cancelled' and j.finished_at = statement_timestamp()
  and r.task = j.task and r.key_hash = j.key_hash
  and current_setting('rebase.keep_replacements', true) is distinct from 'true';
  return found;
end
$$;
grant execute on function rebase.drop_replacements to public;
