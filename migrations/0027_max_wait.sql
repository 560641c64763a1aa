-- +goose Up
-- MaxWait switched Debounce off for a job that waits in its handler, so each enqueue started that job immediately.
-- The function no longer calls rebase.restarted_at, on which its owner lacks the privilege in some databases.

-- The server's own errors do not name the role that can apply this migration.
-- +goose StatementBegin
do $$
declare
  holder regrole;
  space  regnamespace;
  able   name[];
begin
  if not has_table_privilege('pg_proc', 'select') then
    return;
  end if;
  select p.proowner, p.pronamespace from pg_proc p where p.oid = 'rebase.apply_keys'::regproc into holder, space;
  able := array(
    select r.name from unnest(array[current_user, pg_get_userbyid(holder)]) r (name)
    where pg_has_role(r.name, holder, 'usage') and has_schema_privilege(r.name, space, 'create')
    and has_table_privilege(r.name, 'rebase.migrations', 'insert'));
  if current_user <> all(able) then
    raise exception 'the role % may not replace the function rebase.apply_keys; migrate as a superuser, or as the role %',
      quote_ident(current_user),
      concat(holder, case when able = '{}' then format(' after it has been granted CREATE on the schema %s, and SELECT and INSERT on rebase.migrations', space) end)
      using errcode = 'insufficient_privilege';
  end if;
end $$;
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
      insert into rebase.jobs as j (id, task, lane, payload, meta, run_at, max_attempts, slot_zone, idempotency_key, key_hash, created_at, updated_at)
      select l.id, l.task, l.lane, l.payload, l.meta,
        least(l.run_at, l.created_at + greatest(least(extract(epoch from l.max_wait), 1e12), 0) * interval '1 second'),
        l.max_attempts, l.slot_zone, l.key, l.key_hash, l.created_at, l.created_at
      from rows from (unnest($1::text[]), unnest($2::bytea[])) with ordinality as u (task, hash, ord)
      cross join lateral (select * from rebase.replacements r where r.task = u.task and r.key_hash = u.hash order by r.id limit 1) l
      where current_setting('rebase.replace', true) = 'true' and not (select current_setting('rebase.behind', true)::jsonb) @> to_jsonb(u.ord)
      and (
        select p.id from rebase.jobs p
        where p.task = u.task and p.key_hash = u.hash and p.finished_at is null and p.key_hash is not null
        limit 1) is null
      order by l.task, l.key_hash
      on conflict (task, key_hash) where finished_at is null and key_hash is not null do nothing
      returning j.id, j.task, j.key_hash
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
      attempts = case when not w.newer or j.crashes <> 0 or w.retried then j.attempts else 0 end,
      run_at = case when j.crashes = 0 then w.due else greatest(w.due, least(j.run_at, j.updated_at + interval '1 hour')) end
    from waiting w
    where j.ctid = w.job
    returning j.id, j.task, w.place, w.newer
  ), gone as (
    delete from rebase.replacements r
    where r.ctid = any(array(select c.place from changed c))
  )
  select to_jsonb(array(select c.id from changed c))::text, count(rebase.wake(t.task, $3::int)),
    set_config('rebase.replaced', array(select c.id from changed c where c.newer)::text, true)
  from (select c.task from changed c group by c.task) t
  into jobs, unused, unused;

  -- The checkpoint, the progress, the steps and the waits belong to the old payload. Signals stay.
  replaced := current_setting('rebase.replaced');
  if replaced = '{}' then
    return;
  end if;
  update rebase.details d set saved = null, progress = null where d.id = any(replaced) and (d.saved is not null or d.progress is not null);
  delete from rebase.steps e where e.job = any(replaced) and e.kind > 'signal';
  if found then
    update rebase.conditions c set awaits = null where c.id = any(replaced) and c.awaits is not null;
  end if;
end
$$;
-- +goose StatementEnd

insert into rebase.migrations (version, min_reader) values (27, 1);
