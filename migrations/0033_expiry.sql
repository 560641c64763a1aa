-- +goose Up
-- Jobs can expire. The new columns are empty, so no table is read or rewritten.
-- A claim shows that its worker is shutting down.
-- The autoscaler's function counts batches.
-- Two functions that only workers before schema version 32 have used are dropped, so these workers refuse to start.
-- Large values are compressed with lz4 if the server has it. Stored values stay as they are.
-- The files in schema/ explain these definitions.

-- The server's own errors do not name the role that can apply this migration.
-- +goose StatementBegin
do $$
declare
  holders regrole[];
  space   regnamespace;
  able    name[];
begin
  if not has_table_privilege('pg_proc', 'select') then
    return;
  end if;
  holders := array(
    select c.relowner from pg_class c where c.oid = any('{rebase.jobs, rebase.replacements, rebase.schedules, rebase.claims,
      rebase.details, rebase.steps}'::regclass[])
    union
    select p.proowner from pg_proc p
    where p.oid = any('{rebase.enqueue_many, rebase.apply_keys, rebase.await, rebase.signal_key, rebase.forward_key,
      rebase.await_first, rebase.demand}'::regproc[]));
  select p.pronamespace from pg_proc p where p.oid = 'rebase.pass'::regproc into space;
  able := array(
    select r.name from (select current_user union select pg_get_userbyid(unnest(holders))) r (name)
    where (select bool_and(pg_has_role(r.name, h.role, 'usage')) from unnest(holders) h (role))
    and has_schema_privilege(r.name, space, 'usage') and has_schema_privilege(r.name, space, 'create')
    and has_table_privilege(r.name, 'rebase.migrations', 'insert')
    order by 1);
  if current_user <> all(able) then
    raise exception 'the role % may not change the tables and the functions of the queue; migrate as a superuser, or as %',
      quote_ident(current_user),
      coalesce('the role ' || quote_ident(able[1]), format('a member of %s with CREATE on the schema %s, and SELECT and INSERT on rebase.migrations',
        array_to_string(holders, ' and '), space))
      using errcode = 'insufficient_privilege';
  end if;
end $$;
-- +goose StatementEnd

-- Tables and indexes.

alter table rebase.jobs add column expires_at timestamptz;
alter table rebase.replacements add column expires_at timestamptz;
alter table rebase.schedules add column expires_in interval;
alter table rebase.claims add column ending boolean not null default false;

-- +goose StatementBegin
do $$
begin
  alter table rebase.schedules alter payload set compression lz4;
  alter table rebase.jobs alter payload set compression lz4;
  alter table rebase.replacements alter payload set compression lz4;
  alter table rebase.details alter result set compression lz4, alter saved set compression lz4;
  alter table rebase.steps alter value set compression lz4, alter item set compression lz4;
exception when feature_not_supported then
  null; -- the server was built without lz4, and keeps its default
end $$;
-- +goose StatementEnd

create table rebase.expiry_reminders (
  at  timestamptz,
  job bigint,
  primary key (at, job)
) with (autovacuum_vacuum_scale_factor = 0.02, autovacuum_vacuum_threshold = 1000, autovacuum_vacuum_cost_delay = 1);
grant select on rebase.expiry_reminders to public;

-- A role with privileges on single columns gets those on the new ones: a producer inserts and returns expires_at, and a
-- retry clears it. The table gets the owner of rebase.claims. The owners of the functions that use it may also write it.
-- The readers of rebase.nudges get grants of their own, because administrators revoke those of public.
-- +goose StatementBegin
do $$
declare
  heir regrole := (select c.relowner from pg_class c where c.oid = 'rebase.claims'::regclass);
  g    record;
begin
  for g in
    select m.target, m.privilege, m.added, case when a.grantee = 0 then 'public' else a.grantee::regrole::text end as role
    from (values ('rebase.jobs'::regclass, 'INSERT', 'run_at', 'expires_at'), ('rebase.jobs', 'SELECT', 'id', 'expires_at'),
      ('rebase.jobs', 'UPDATE', 'setbacks', 'expires_at'), ('rebase.replacements', 'INSERT', 'run_at', 'expires_at'),
      ('rebase.schedules', 'SELECT', 'spread', 'expires_in')) m (target, privilege, model, added)
    join pg_attribute c on c.attrelid = m.target and c.attname = m.model
    cross join lateral aclexplode(c.attacl) a
    where a.privilege_type = m.privilege
  loop
    execute format('grant %s (%I) on %s to %s', g.privilege, g.added, g.target, g.role);
  end loop;
  for g in
    select distinct a.grantee::regrole as role from pg_class c cross join lateral aclexplode(c.relacl) a
    where c.oid = 'rebase.nudges'::regclass and a.privilege_type = 'SELECT' and a.grantee <> 0 and a.grantee <> heir
  loop
    execute format('grant select on rebase.expiry_reminders to %s', g.role);
  end loop;
  if has_table_privilege('pg_proc', 'select') then
    for g in
      select distinct p.proowner::regrole as role from pg_proc p
      where p.oid = any('{rebase.pass, rebase.apply_keys, rebase.enqueue_many}'::regproc[]) and p.proowner <> heir
    loop
      execute format('grant select, insert, update, delete on rebase.expiry_reminders to %s', g.role);
    end loop;
  end if;
  if pg_get_userbyid(heir) <> current_user then
    begin
      execute format('alter table rebase.expiry_reminders owner to %s', heir);
    exception when insufficient_privilege then -- the migrating role may not become the owner, or the owner may not create objects
      execute format('grant all on rebase.expiry_reminders to %s', heir);
    end;
  end if;
end $$;
-- +goose StatementEnd

-- +goose StatementBegin
do $$
declare
  unused text;
begin
  foreach unused in array array['rebase.journal', 'rebase.reopen_wait'] loop
    begin
      execute format('drop function if exists %s', unused);
    exception when insufficient_privilege or dependent_objects_still_exist then -- another role owns or uses it, and it does no harm
      null;
    end;
  end loop;
end $$;
-- +goose StatementEnd

-- Functions and triggers.

-- +goose StatementBegin
create or replace function rebase.enqueue_many(jobs jsonb) returns table (ord bigint, id bigint)
  language plpgsql volatile security definer
  set search_path = pg_catalog, pg_temp
as $$
#variable_conflict use_column
declare
  item record;
  job  bigint;
  ids  bigint[];
  due  timestamptz;
begin
  if not exists (select from jsonb_array_elements(enqueue_many.jobs) a (value) where a.value ?| array['replace', 'debounce', 'max_wait', 'unique_for', 'sequence', 'after']) then
    return query
    with item as materialized (
      select nextval('rebase.jobs_id_seq'::regclass) as new_id, a.ord, o.*,
        greatest(coalesce(o.run_at, statement_timestamp() + o.delay), statement_timestamp()) as due,
        substring(sha256(convert_to(nullif(o.idempotency_key, ''), 'UTF8')) from 1 for 16) as hash
      from jsonb_array_elements(enqueue_many.jobs) with ordinality a (value, ord)
      cross join lateral jsonb_to_record(a.value) as o (
        task text, payload jsonb, run_at timestamptz, delay interval, max_attempts integer, idempotency_key text, lane text, meta jsonb,
        expires_in interval)
    ), made as (
      insert into rebase.jobs as j (id, task, lane, payload, meta, run_at, max_attempts, slot_zone, idempotency_key, key_hash, expires_at)
      select i.new_id, i.task, coalesce(i.lane, ''), rebase.checked(i.task, i.lane, i.max_attempts, coalesce(i.payload, 'null'), i.meta), i.meta, i.due,
        coalesce(i.max_attempts, 3), case i.max_attempts when 3 then '' end, nullif(i.idempotency_key, ''), i.hash, rebase.expiry_of(i.due, i.expires_in)
      from item i
      order by i.task collate "C", i.hash, i.ord
      on conflict (task, key_hash) where finished_at is null and key_hash is not null do nothing
      returning j.id, j.task, rebase.remind(j.id, j.expires_at)
    ), asked as materialized (
      select rebase.wake(t.task, 0) as answer from (select made.task from made group by made.task) t
    )
    select i.ord, made.id
    from item i
    left join made on made.id = i.new_id
    where (select count(asked.answer) from asked) >= 0
    order by i.ord;
    return;
  end if;
  -- The ids determine the order in a sequence, so they follow the order of the jobs, and not that of the keys.
  ids := array(
    select case when a.value ?| array['sequence', 'after'] then nextval('rebase.jobs_id_seq'::regclass) end
    from jsonb_array_elements(enqueue_many.jobs) a (value));
  for item in
    select a.ord, o.*
    from jsonb_array_elements(enqueue_many.jobs) with ordinality a (value, ord)
    cross join lateral jsonb_to_record(a.value) as o (
      task text, payload jsonb, run_at timestamptz, delay interval, max_attempts integer, idempotency_key text, lane text, meta jsonb,
      replace boolean, debounce interval, max_wait interval, unique_for interval, sequence text, after bigint[], any_outcome boolean,
      expires_in interval)
    order by o.unique_for is null, o.task collate "C", sha256(convert_to(o.idempotency_key, 'UTF8')), a.ord
  loop
    if (item.replace or item.debounce is not null) and item.unique_for is not null
      or item.max_wait is not null and item.debounce is null
      or item.debounce is not null and (item.run_at is not null or item.delay is not null) then
      raise exception 'job %: replace, debounce, max_wait, unique_for, run_at and delay: this combination has no meaning', item.ord
        using errcode = 'invalid_parameter_value';
    end if;
    if item.sequence <> '' or item.after <> '{}' then
      if item.replace or item.debounce is not null then
        raise exception 'job %: sequence and after: they cannot be combined with replace or debounce', item.ord using errcode = 'invalid_parameter_value';
      end if;
      job := null;
      if item.unique_for is null or rebase.take_key(item.task, item.idempotency_key, item.unique_for) then
        job := rebase.enqueue_waiting(ids[item.ord], item.task, item.payload,
          greatest(coalesce(item.run_at, statement_timestamp() + item.delay), statement_timestamp()), item.max_attempts,
          nullif(item.idempotency_key, ''), item.lane, item.meta, nullif(item.sequence, ''), nullif(item.after, '{}'), item.any_outcome);
        perform rebase.touch_key(item.task, item.idempotency_key) where item.unique_for is not null;
      end if;
    elsif item.unique_for is not null then
      job := rebase.enqueue_for(item.task, item.idempotency_key, item.unique_for, item.payload, item.run_at, item.delay, item.max_attempts, item.lane, item.meta);
    elsif item.debounce is not null then
      job := rebase.debounce(item.task, item.idempotency_key, item.debounce, item.payload, item.max_wait, item.max_attempts, item.lane, item.meta);
    elsif item.replace then
      job := rebase.replace(item.task, item.idempotency_key, item.payload, item.run_at, item.delay, item.max_attempts, item.lane, item.meta);
    else
      job := rebase.enqueue(item.task, item.payload, item.run_at, item.delay, item.max_attempts, item.idempotency_key, item.lane, item.meta);
    end if;
    ids[item.ord] := job;
    if item.expires_in is not null then
      due := greatest(coalesce(item.run_at, statement_timestamp() + coalesce(least(item.debounce, item.max_wait), item.delay)), statement_timestamp());
      perform rebase.add_expiry(job, rebase.expiry_of(due, item.expires_in), item.task,
        case when item.replace or item.debounce is not null then item.idempotency_key end);
    end if;
  end loop;
  return query select m.ord, m.id from unnest(ids) with ordinality m (id, ord) order by 1;
end
$$;
-- +goose StatementEnd

-- +goose StatementBegin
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
-- +goose StatementEnd

-- +goose StatementBegin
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
-- +goose StatementEnd

-- +goose StatementBegin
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
-- +goose StatementEnd

-- +goose StatementBegin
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
-- +goose StatementEnd

-- +goose StatementBegin
create or replace function rebase.await_first(job bigint, token bigint, name text, nth bigint, timeout interval, signals text[], children bigint[],
  out outcome text, out remaining bigint)
  language plpgsql
  set search_path = pg_catalog, pg_temp
  set enable_seqscan = off set enable_bitmapscan = off set jit = off set plan_cache_mode = force_generic_plan
as $$
#variable_conflict use_column
declare
  ends timestamptz; first record; receipt timestamptz; its_key_task text;
begin
  perform rebase.hold_job(await_first.job, token, false);
  select e.value, e.deadline from rebase.steps e
  where e.job = await_first.job and e.kind = 'wait' and e.name = await_first.name and e.n = nth into outcome, ends;
  if outcome is not null then
    return;
  end if;
  ends := coalesce(ends, statement_timestamp() + timeout);
  select * from rebase.first_event(await_first.job, await_first.signals, await_first.children) into first;
  if first.happened <= ends and first.signal is not null then
    delete from rebase.steps e where e.job = await_first.job and e.kind = 'signal' and e.name = first.signal and e.n = first.nth
    returning '[{"signal":' || to_json(e.name)::text || ',"value":' || e.value::text || '}]', statement_timestamp(), e.key_task
    into outcome, receipt, its_key_task;
  elsif first.happened <= ends then
    outcome := '[{"child":' || first.child || '}]';
  elsif ends <= statement_timestamp() then
    outcome := '[]';
  end if;
  remaining := case when outcome is null then extract(epoch from ends - statement_timestamp()) * 1000000 end;
  insert into rebase.steps (job, kind, name, n, deadline, value, signals, children, received, key_task)
  values (await_first.job, 'wait', await_first.name, nth, ends, outcome::json, coalesce(await_first.signals, '{}'), coalesce(await_first.children, '{}'),
    receipt, its_key_task)
  on conflict (job, kind, name, n) do update
  set sleeps = false, value = excluded.value, signals = excluded.signals, children = excluded.children, received = excluded.received,
    key_task = excluded.key_task;
end
$$;
-- +goose StatementEnd

-- +goose StatementBegin
create or replace function rebase.remind(job bigint, due timestamptz) returns boolean
  language plpgsql strict
as $$
begin
  insert into rebase.expiry_reminders (at, job) values (least(due, statement_timestamp() + interval '24 hours'), job) on conflict do nothing;
  return found;
end
$$;
-- +goose StatementEnd
grant execute on function rebase.remind to public;

-- +goose StatementBegin
create or replace function rebase.watch_expiry(job bigint, expires_at timestamptz) returns boolean
  language plpgsql strict security definer
  set search_path = pg_catalog, pg_temp
as $$
begin
  if not has_column_privilege(coalesce(nullif(current_setting('role'), 'none'), session_user), 'rebase.jobs', 'task', 'insert') then
    raise exception 'permission denied for table jobs' using errcode = 'insufficient_privilege';
  end if;
  return rebase.remind(job, expires_at);
end
$$;
-- +goose StatementEnd
grant execute on function rebase.watch_expiry to public;

-- +goose StatementBegin
create or replace function rebase.expiry_of(due timestamptz, expires_in interval) returns timestamptz
  language plpgsql strict
as $$
begin
  if expires_in <= '0' then
    raise exception 'expires_in: it is %, and must be more than 0', expires_in using errcode = 'invalid_parameter_value';
  end if;
  perform rebase.check_span('expires_in', expires_in);
  if due + expires_in >= '10000-01-01 00:00Z' then
    raise exception 'expires_in: it is %, which ends after the year 9999', expires_in using errcode = 'invalid_parameter_value';
  end if;
  return due + expires_in;
end
$$;
-- +goose StatementEnd
grant execute on function rebase.expiry_of to public;

-- +goose StatementBegin
create or replace function rebase.add_expiry(job bigint, expiry timestamptz, its_task text, replaced text) returns void
  language plpgsql
  set enable_seqscan = off set jit = off
as $$
begin
  if replaced is not null then
    update rebase.replacements r set expires_at = expiry
    where r.task = its_task and r.key_hash = substring(sha256(convert_to(replaced, 'UTF8')) from 1 for 16)
    and r.id = (select currval('rebase.jobs_id_seq'::regclass));
    if found then
      return;
    end if;
  end if;
  update rebase.jobs j set expires_at = expiry where j.id = job;
  perform rebase.remind(job, expiry);
end
$$;
-- +goose StatementEnd
grant execute on function rebase.add_expiry to public;

-- +goose StatementBegin
create or replace function rebase.expire(ids bigint[], mode integer) returns integer
  language plpgsql strict security definer
  set search_path = pg_catalog, pg_temp
  set enable_seqscan = off set enable_bitmapscan = off set jit = off set plan_cache_mode = force_generic_plan
as $$
declare
  expired bigint[];
begin
  -- This check replaces a grant, as in rebase.pass.
  if not has_table_privilege(coalesce(nullif(current_setting('role'), 'none'), session_user), 'rebase.jobs', 'update') then
    raise exception 'permission denied for table jobs' using errcode = 'insufficient_privilege';
  end if;
  with changed as (
    update rebase.jobs j
    set status = 'cancelled', fence = 0, finished_at = statement_timestamp(), updated_at = statement_timestamp(), locked_until = null,
      last_error = 'expired'
    where j.ctid = any(array(
      select x.ctid
      from unnest(ids) i (id)
      cross join lateral (
        select p.ctid from rebase.jobs p
        where p.id = i.id and p.status = 'pending' and p.expires_at <= statement_timestamp()
        for no key update skip locked) x))
    returning j.id
  )
  select array(select c.id from changed c) into expired;
  perform rebase.wake_subscribers(expired, mode);
  return cardinality(expired);
end
$$;
-- +goose StatementEnd
grant execute on function rebase.expire to public;

-- +goose StatementBegin
create or replace function rebase.check_expiry(times timestamptz[], ids bigint[], mode integer) returns integer
  language plpgsql strict security definer
  set search_path = pg_catalog, pg_temp
  set enable_seqscan = off set enable_bitmapscan = off set jit = off set plan_cache_mode = force_generic_plan
as $$
declare
  taken bigint[]; expired integer;
begin
  with gone as (
    delete from rebase.expiry_reminders e
    where e.ctid = any(array(
      select x.ctid
      from rows from (unnest(times), unnest(ids)) u (at, job)
      cross join lateral (select p.ctid from rebase.expiry_reminders p where p.at = u.at and p.job = u.job for update skip locked) x))
    returning e.job
  )
  select array(select distinct gone.job from gone) into taken;
  expired := rebase.expire(taken, mode); -- it checks the caller's privilege
  perform rebase.remind(i.id, case when j.overdue < '0' then j.expires_at
    else statement_timestamp() + least(greatest(j.overdue / 2, '1 s'), '30 s') end)
  from unnest(taken) i (id)
  cross join lateral (
    select p.expires_at, statement_timestamp() - p.expires_at as overdue from rebase.jobs p
    where p.id = i.id and p.status in ('pending', 'running') and isfinite(p.expires_at) limit 1) j;
  return expired;
end
$$;
-- +goose StatementEnd
grant execute on function rebase.check_expiry to public;

-- +goose StatementBegin
create or replace function rebase.batch_sizes() returns table (task text, size integer)
  language sql stable security definer
  set search_path = pg_catalog, pg_temp
  set jit = off
as $$
  select n.task, min(s.size)
  from rebase.workers w, unnest(w.tasks) n (task),
    coalesce((w.limits -> n.task ->> 'fits')::int, (w.limits -> n.task ->> 'batch')::int, 1) s (size)
  where w.seen_at > now() - least(w.lease, interval '90 seconds')
  and exists (select from rebase.workers p where p.limits @? '$.*.batch')
  group by n.task
  having min(s.size) > 1;
$$;
-- +goose StatementEnd
grant execute on function rebase.batch_sizes to public;

-- +goose StatementBegin
create or replace function rebase.demand() returns integer
  language sql stable
  set search_path = pg_catalog, pg_temp
  set enable_seqscan = off set jit = off
as $$
  with recursive closed (task, lane) as materialized ( -- the empty lane is the whole task
    select task, '' from rebase.paused
    union all
    select task, lane from rebase.limits where paused or held_until > now()
  ), tasks (task) as (
    (select task from rebase.jobs where finished_at is null and crashes = 0 order by task limit 1)
    union all
    select (select task from rebase.jobs where finished_at is null and crashes = 0 and task > t.task order by task limit 1)
    from tasks t where t.task is not null
  ), open (task, lanes) as materialized ( -- with the lanes of its first 1,000 due jobs
    select t.task, array(
      select lane from rebase.jobs
      where finished_at is null and octet_length(lane) > 0 and task = t.task and run_at <= now()
      order by run_at limit 1000)
    from tasks t where (t.task, '') not in (table closed)
  ), searched (task, lane) as ( -- all lanes of a task, if the backlog of a closed lane may hide the due ones
    select o.task, '' collate "C" from open o
    where cardinality(o.lanes) = 1000 and exists (select from unnest(o.lanes) lane where (o.task, lane) in (table closed))
    union all
    select s.task, (
      select lane from rebase.jobs
      where finished_at is null and crashes = 0 and task = s.task and lane > s.lane
      order by lane limit 1)
    from searched s where s.lane is not null
  ), lanes (task, lane) as (
    select task, unnest(lanes || ''::text) from open
    union
    select task, lane from searched
  ), batched (task, size) as materialized (
    select task collate "C", size from rebase.batch_sizes() where (task, '') not in (table closed)
  ), in_lanes (task) as not materialized (
    select l.task from lanes l, lateral (
      select from rebase.jobs
      where finished_at is null and crashes = 0 and task = l.task and lane = l.lane and run_at <= now()
      order by run_at limit 1000) j
    where (l.task, l.lane) not in (table closed)
  ), due as (
    select from in_lanes where task not in (select task from batched)
    union all
    select from rebase.jobs -- jobs that have crashed their workers
    where finished_at is null and crashes <> 0 and run_at <= now()
    and (task, '') not in (table closed) and (task, lane) not in (table closed)
    limit 1000
  ), batches (slots) as ( -- the lanes of 1,000 jobs would show too few
    select ceil(count(*) / b.size::float8)
    from batched b, lateral (
      (select lane from rebase.jobs
      where finished_at is null and crashes = 0 and task = b.task and lane = '' and run_at <= now()
      order by run_at limit 50000)
      union all
      (select lane from rebase.jobs
      where finished_at is null and octet_length(lane) > 0 and task = b.task and run_at <= now()
      order by run_at limit 50000)
      limit least(1000 * b.size, 50000)) j
    where (b.task, j.lane) not in (table closed)
    group by b.task, b.size
  )
  select greatest(least((select count(*) from due) + (select coalesce(sum(slots), 0) from batches), 1000), (
    exists (select from in_lanes where task in (select task from batched)) -- the backlog of a closed lane can hide them
    or exists (select from rebase.claims)
    or exists (select from rebase.nudges)
    or exists (select from rebase.replacements)
    or exists (select from rebase.schedules where not paused and error is null and next_run_at <= now()))::int)::int;
$$;
-- +goose StatementEnd

-- Each new function gets the owner of the function that calls it, or that it resembles.
-- +goose StatementBegin
do $$
declare
  f record;
begin
  if not has_table_privilege('pg_proc', 'select') then
    return;
  end if;
  for f in
    select n.id, model.proowner::regrole as heir
    from (values
      ('rebase.remind'::regproc, 'rebase.pass'::regproc), ('rebase.watch_expiry', 'rebase.pass'), ('rebase.expire', 'rebase.pass'),
      ('rebase.check_expiry', 'rebase.pass'), ('rebase.expiry_of', 'rebase.enqueue_many'), ('rebase.add_expiry', 'rebase.enqueue_many'),
      ('rebase.batch_sizes', 'rebase.reclaim')
    ) n (id, model)
    join pg_proc model on model.oid = n.model
    join pg_proc own on own.oid = n.id and own.proowner <> model.proowner
  loop
    begin
      execute format('alter function %s owner to %s', f.id, f.heir);
    exception when insufficient_privilege then -- the migrating role may not become the owner, or the owner may not create objects
      execute format('grant execute on function %s to %s', f.id, f.heir);
    end;
  end loop;
end $$;
-- +goose StatementEnd

insert into rebase.migrations (version, min_reader) values (33, 32);
