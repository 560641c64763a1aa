-- +goose Up
-- Waiting jobs are repaired if a nudge is missing, and can follow any outcome. Steps can fail for good, cancellations are published, signals
-- can follow a key, and a node of a cluster knows its name. The files in schema/ explain these definitions.

-- These weaker locks first wait for a vacuum, and block no job.
do $$ begin lock table rebase.jobs, rebase.conditions, rebase.keys, rebase.steps in share update exclusive mode; end $$;

-- An enqueue with UniqueFor locks rebase.keys before rebase.jobs, so this table comes first.
alter table rebase.keys add column job bigint;

-- This locks rebase.jobs until the commit, also against readers. Writers lock that table before the remaining ones. A weaker lock
-- that is raised later could deadlock with a transaction that reads a job and then enqueues one.
alter trigger rebase_changed on rebase.jobs rename to z_rebase_changed;
alter trigger rebase_unparked on rebase.jobs rename to z_rebase_unparked;

alter table rebase.conditions add column any_outcome boolean not null default false;

create table rebase.repairs (
  one        boolean primary key default true,
  after      bigint,
  checked_at timestamptz not null
);

create table rebase.node (
  single  boolean primary key default true check (single),
  id      uuid not null default gen_random_uuid(),
  name    text not null,
  copy_as text
);
grant select on rebase.node to public;
select rebase.copy_grants('rebase.workers', 'rebase.node');

alter table rebase.steps
  add column key_task text collate "C",
  add column key_hash bytea,
  add column item jsonb,
  add column size integer,
  add column tries integer,
  add column error text,
  add column kept boolean;
create index steps_keyed on rebase.steps (key_hash) where key_hash is not null;

-- +goose StatementBegin
create or replace function rebase.enqueue_waiting(
  id bigint, task text, payload jsonb, due timestamptz, max_attempts integer, idempotency_key text, lane text, meta jsonb, sequence text, after bigint[],
  any_outcome boolean
) returns bigint
  language plpgsql
  set enable_seqscan = off
  set jit = off
as $$
#variable_conflict use_column
declare
  awaited bigint;
begin
  if octet_length(enqueue_waiting.sequence) > 255 then
    raise exception 'sequence: it has % bytes, and may have 255', octet_length(enqueue_waiting.sequence) using errcode = 'invalid_parameter_value';
  end if;
  if cardinality(enqueue_waiting.after) > 100 then
    raise exception 'after: it has % ids, and may have 100', cardinality(enqueue_waiting.after) using errcode = 'invalid_parameter_value';
  end if;
  foreach awaited in array coalesce(enqueue_waiting.after, '{}') loop
    if (select j.id from rebase.jobs j where j.id = awaited) is null or awaited > enqueue_waiting.id then
      raise exception 'after: job % does not exist', coalesce(awaited::text, 'null') using errcode = 'invalid_parameter_value';
    end if;
  end loop;
  insert into rebase.jobs (id, task, lane, payload, meta, run_at, max_attempts, idempotency_key, key_hash, detailed)
  values (enqueue_waiting.id, enqueue_waiting.task, coalesce(enqueue_waiting.lane, ''),
    rebase.checked(enqueue_waiting.task, enqueue_waiting.lane, enqueue_waiting.max_attempts, coalesce(enqueue_waiting.payload, 'null'), enqueue_waiting.meta),
    enqueue_waiting.meta, '9999-12-31 00:00Z', coalesce(enqueue_waiting.max_attempts, 3), enqueue_waiting.idempotency_key,
    substring(sha256(convert_to(enqueue_waiting.idempotency_key, 'UTF8')) from 1 for 16), true)
  on conflict (task, key_hash) where finished_at is null and key_hash is not null do nothing;
  if not found then
    return null;
  end if;
  insert into rebase.conditions (id, parked, due, sequence, place, after, any_outcome)
  values (enqueue_waiting.id, true, enqueue_waiting.due::rebase.run_time, enqueue_waiting.sequence,
    case when enqueue_waiting.sequence is not null then enqueue_waiting.id end,
    (select array_agg(distinct a.id) from unnest(enqueue_waiting.after) a (id)), coalesce(enqueue_waiting.any_outcome, false));
  perform rebase.wake(enqueue_waiting.task, 0);
  return enqueue_waiting.id;
end
$$;
-- +goose StatementEnd
grant execute on function rebase.enqueue_waiting to public;

-- +goose StatementBegin
create or replace function rebase.enqueue_parked(
  id bigint, task text, payload jsonb, due timestamptz, max_attempts integer, idempotency_key text, lane text, meta jsonb, sequence text, after bigint[]
) returns bigint
  language plpgsql
as $$
begin
  return rebase.enqueue_waiting(id, task, payload, due, max_attempts, idempotency_key, lane, meta, sequence, after, false);
end
$$;
-- +goose StatementEnd
grant execute on function rebase.enqueue_parked to public;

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
begin
  if not exists (select from jsonb_array_elements(enqueue_many.jobs) a (value) where a.value ?| array['replace', 'debounce', 'max_wait', 'unique_for', 'sequence', 'after']) then
    return query
    with item as materialized (
      select nextval('rebase.jobs_id_seq'::regclass) as new_id, a.ord, o.*,
        substring(sha256(convert_to(nullif(o.idempotency_key, ''), 'UTF8')) from 1 for 16) as hash
      from jsonb_array_elements(enqueue_many.jobs) with ordinality a (value, ord)
      cross join lateral jsonb_to_record(a.value) as o (
        task text, payload jsonb, run_at timestamptz, delay interval, max_attempts integer, idempotency_key text, lane text, meta jsonb)
    ), made as (
      insert into rebase.jobs as j (id, task, lane, payload, meta, run_at, max_attempts, idempotency_key, key_hash)
      select i.new_id, i.task, coalesce(i.lane, ''), rebase.checked(i.task, i.lane, i.max_attempts, coalesce(i.payload, 'null'), i.meta), i.meta,
        coalesce(i.run_at, statement_timestamp() + coalesce(i.delay, '0')), coalesce(i.max_attempts, 3), nullif(i.idempotency_key, ''), i.hash
      from item i
      order by i.task collate "C", i.hash, i.ord
      on conflict (task, key_hash) where finished_at is null and key_hash is not null do nothing
      returning j.id, j.task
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
      replace boolean, debounce interval, max_wait interval, unique_for interval, sequence text, after bigint[], any_outcome boolean)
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
      job := case when item.unique_for is null or rebase.take_key(item.task, item.idempotency_key, item.unique_for) then
        rebase.enqueue_waiting(ids[item.ord], item.task, item.payload, coalesce(item.run_at, statement_timestamp() + item.delay), item.max_attempts,
          nullif(item.idempotency_key, ''), item.lane, item.meta, nullif(item.sequence, ''), nullif(item.after, '{}'), item.any_outcome) end;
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
  end loop;
  return query select m.ord, m.id from unnest(ids) with ordinality m (id, ord) order by 1;
end
$$;
-- +goose StatementEnd
revoke all on function rebase.enqueue_many from public;

-- +goose StatementBegin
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
-- +goose StatementEnd
grant execute on function rebase.keep_source to public;

-- +goose StatementBegin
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
-- +goose StatementEnd
revoke all on function rebase.publish_cancellation from public;

-- +goose StatementBegin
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
-- +goose StatementEnd
revoke all on function rebase.withdraw_cancellation from public;

-- +goose StatementBegin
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
-- +goose StatementEnd
revoke all on function rebase.wake_subscribers from public;

-- +goose StatementBegin
create or replace function rebase.record_job() returns trigger
  language plpgsql security definer
  set search_path = pg_catalog, pg_temp
  set enable_seqscan = off set jit = off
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
-- +goose StatementEnd
revoke all on function rebase.record_job from public;

-- +goose StatementBegin
create or replace function rebase.notify_mode() returns integer
  language sql stable
begin atomic
  select case current_setting('rebase.notify', true) when '2' then 2 when '1' then 1 else 0 end;
end;
-- +goose StatementEnd
revoke all on function rebase.notify_mode from public;

-- +goose StatementBegin
create or replace function rebase.changed() returns trigger
  language plpgsql security definer
  set search_path = pg_catalog, pg_temp
  set enable_seqscan = off set jit = off set plan_cache_mode = force_generic_plan
as $$
begin
  if tg_op = 'TRUNCATE' then
    -- The ids may begin again. These tables cannot be truncated here if the statement also names them.
    delete from rebase.details;
    delete from rebase.conditions;
    delete from rebase.dependencies;
    delete from rebase.steps;
    return null;
  end if;
  insert into rebase.nudges (job) values (old.id);
  if tg_op = 'DELETE' then
    -- The details stay until the pass, because Retention.Archive still reads them. The parent is unknown after that.
    with marked as (
      update rebase.details d set ended = true where d.id = old.id and not d.ended returning d.parent
    )
    insert into rebase.nudges (job) select marked.parent from marked where marked.parent is not null;
  elsif new.finished_at is null then -- a retry
    perform rebase.reopen(new.id, old.status = 'succeeded', new.run_at = '9999-12-31 00:00Z');
  elsif new.fence < 0 and new.fence = -old.fence then
    -- An attempt has ended its job, and its worker runs the pass. So CompleteTx does not notify, and its transaction can be prepared. The
    -- exception is a job that got a dependent job while it was running.
    perform rebase.wake((select j.task from rebase.jobs j where j.id = e.job), 0)
    from (select p.job, p.wakes from rebase.open_dependencies(old.id, false) p limit 20) e
    where e.wakes;
    return null;
  end if;
  perform rebase.wake_waiters(old.id);
  if old.finished_at is null or old.dead then
    -- A job can begin to wait for this one before the commit, and this transaction cannot see it. Any worker's poll finds the nudge.
    perform rebase.wake(old.task, rebase.notify_mode());
  end if;
  return null;
end
$$;
-- +goose StatementEnd
revoke all on function rebase.changed from public;

-- +goose StatementBegin
create or replace function rebase.wake_waiters(job bigint) returns void
  language plpgsql
as $$
declare
  mode constant integer := rebase.notify_mode();
begin
  if mode <> 2 then
    perform rebase.wake(j.task, mode)
    from (
      select unnest(rebase.waiters(array[job]))
      union all
      select n.id
      from (select p.sequence, p.place from rebase.conditions p where p.id = job limit 1) c
      cross join lateral (select p.id from rebase.conditions p where p.sequence = c.sequence and p.place > c.place order by p.place limit 1) n
      union all
      (select p.job from rebase.open_dependencies(wake_waiters.job, false) p limit 20)
    ) w (id)
    cross join lateral (select p.task from rebase.jobs p where p.id = w.id limit 1) j;
  end if;
end
$$;
-- +goose StatementEnd
revoke all on function rebase.wake_waiters from public;

-- +goose StatementBegin
create or replace function rebase.reopen(job bigint, succeeded boolean, parked boolean) returns void
  language plpgsql
as $$
declare
  -- The same statement may have reopened children whose details do not show this yet.
  children constant boolean := exists (
    select from rebase.details c
    where c.parent = job and (select j.finished_at is null from rebase.jobs j where j.id = c.id));
  its_parent bigint; parks boolean;
begin
  update rebase.conditions c
  set parked = c.sequence is not null or c.after is not null, failed = false, due = null, awaits = null,
    place = case when c.sequence is not null then coalesce(c.place, c.id) end
  where c.id = job
  returning c.parked into parks;
  update rebase.details d
  set ended = false, result = null, progress = null, saved = case when not succeeded then d.saved end, waits = children or d.waits and parked
  where d.id = job
  returning d.parent into its_parent;
  if (parks or found and children) and not parked then
    update rebase.jobs j set run_at = '9999-12-31 00:00Z' where j.id = job;
  end if;
  if succeeded then
    delete from rebase.steps e where e.job = reopen.job and e.item is null; -- see signals.sql
  else
    perform rebase.reset_tries(job);
  end if;
  perform from rebase.details d where d.id = its_parent for key share; -- see rebase.release
end
$$;
-- +goose StatementEnd
revoke all on function rebase.reopen from public;

-- +goose StatementBegin
create or replace function rebase.pass(most integer, omitted bigint[], mode integer, alone boolean, out taken integer, out released integer, out put_off integer)
  language plpgsql strict security definer
  set search_path = pg_catalog, pg_temp
  set enable_seqscan = off set enable_bitmapscan = off set jit = off set plan_cache_mode = force_generic_plan
as $$
declare
  ids bigint[]; pending bigint[]; over bigint[]; dead bigint[]; deleted bigint[]; unmarked bigint[];
  heads bigint[]; candidates bigint[]; later bigint[]; places tid[];
  others integer := 0; -- the tasks and keys that have got a job in another way than by a release
begin
  -- This check replaces a grant, which existing scripts for roles do not contain.
  if not has_table_privilege(coalesce(nullif(current_setting('role'), 'none'), session_user), 'rebase.jobs', 'update') then
    raise exception 'rebase.pass needs the privilege to update rebase.jobs' using errcode = 'insufficient_privilege';
  end if;
  taken := -1; released := 0; put_off := 0;
  if (case when alone then not pg_try_advisory_xact_lock(7239, 0) end) then
    return;
  end if;

  places := rebase.choose_nudges(most, omitted);

  -- This and all later statements see the changes that were committed with these nudges.
  with gone as (
    delete from rebase.nudges x where x.ctid = any(places) returning x.job
  )
  select coalesce(sum(i.nudges), 0), array_agg(i.id), array_agg(i.id) filter (where j.status = 'pending'),
    array_agg(i.id) filter (where j.status is null or j.status in ('succeeded', 'cancelled')), array_agg(i.id) filter (where j.status = 'failed'),
    array_agg(i.id) filter (where j.status is null), array_agg(i.id) filter (where j.status is not null and j.detailed is null)
  from (select gone.job, count(*) from gone group by gone.job) i (id, nudges)
  left join lateral (select p.status, p.detailed from rebase.jobs p where p.id = i.id limit 1) j on true
  into taken, ids, pending, over, dead, deleted, unmarked;
  if taken = 0 then
    return;
  end if;

  -- Copy the present status of the nudged jobs into the details, the sequences and the dependencies. "later" collects the locked jobs.
  later := rebase.copy_status(ids);
  if unmarked is not null then -- a plain job has got a signal, which must be deleted with it
    later := later || rebase.mark(unmarked);
  end if;
  select s.heads, later || s.locked from rebase.advance_sequences(ids) s into heads, later;
  select s.waiting, later || s.locked from rebase.settle_dependencies(pending, over || dead, most, mode) s into candidates, later;
  if candidates is not null then
    others := rebase.wake_subscribers(candidates, mode);
  end if;
  if over || unmarked is not null then
    select others + f.moved, later || f.locked from rebase.forward_signals(over || unmarked, mode) f into others, later;
  end if;
  if deleted is not null then
    delete from rebase.conditions c where c.id = any(deleted);
    delete from rebase.dependencies e where e.job = any(deleted);
    delete from rebase.steps e where e.job = any(deleted) and e.item is null; -- see signals.sql
  end if;

  -- Release the heads of the sequences, and the ready jobs among the dependents, the parents and the jobs that await a signal.
  candidates := array(
    select unnest(candidates || rebase.waiters(ids))
    union
    select i.id from unnest(pending) i (id) where (select c.awaits from rebase.conditions c where c.id = i.id) is not null);
  select others + r.released, later || r.locked
  from rebase.release(array(select unnest(heads) union select unnest(rebase.ready(candidates))), mode) r into released, later;
  if later <> '{}' then
    insert into rebase.nudges (job) select distinct unnest(later);
    get diagnostics put_off = row_count;
  end if;
end
$$;
-- +goose StatementEnd
grant execute on function rebase.pass to public;

-- +goose StatementBegin
create or replace function rebase.ready(ids bigint[]) returns bigint[]
  language plpgsql stable
as $$
begin
  return array(
    select i.id
    from unnest(ids) i (id)
    cross join lateral (select p.status, p.run_at from rebase.jobs p where p.id = i.id limit 1) j
    left join lateral (select p.waits from rebase.details p where p.id = i.id limit 1) d on true
    left join lateral (select p.parked, p.sequence, p.after, p.awaits, p.due from rebase.conditions p where p.id = i.id limit 1) c on true
    cross join lateral (
      select d.waits and j.run_at = '9999-12-31 00:00Z' as parent, case when c.due = j.run_at and c.due > statement_timestamp() then c.awaits end as awaits
    ) w
    where j.status = 'pending' and (c.parked or w.parent or w.awaits is not null) and case
      when c.parked and c.sequence is not null and i.id is distinct from (select h.id from rebase.head(c.sequence) h) then false
      when c.parked and c.after is not null and cardinality(c.after) > (
        select count(*) filter (where e.outcome = 'succeeded') from rebase.dependencies e where e.job = i.id) then false
      -- Children mostly end in order, so details_open has its dead entries at the front. With an equality, the primary key would also
      -- provide the order.
      when w.parent or w.awaits = '' then (
        select k.id from rebase.details k
        where k.parent between i.id and i.id and not k.ended
        order by k.parent desc, k.id desc limit 1) is null
      when w.awaits is not null then (
        select e.n from rebase.steps e where e.job = i.id and e.kind = 'signal' and e.name = w.awaits limit 1) is not null
      else true
      end);
end
$$;
-- +goose StatementEnd
revoke all on function rebase.ready from public;

-- +goose StatementBegin
create or replace function rebase.release(ids bigint[], mode integer, out released integer, out locked bigint[])
  language plpgsql
as $$
declare
  free bigint[]; later bigint[]; tasks text[];
begin
  with tried as materialized (
    select i.id, (select true from rebase.jobs p where p.id = i.id for no key update skip locked)
      and ((select true from rebase.details p where p.id = i.id) is null
        or (select true from rebase.details p where p.id = i.id for update skip locked)) as held
    from unnest(ids) i (id)
  )
  select array_agg(t.id) filter (where t.held), array_agg(t.id) filter (where t.held is null) from tried t into free, locked;
  released := 0;
  if free is null then
    return;
  end if;
  free := rebase.ready(free);
  later := rebase.pass_dead_letters(free);
  if later is not null then
    free := array(select unnest(free) except select unnest(later));
    locked := locked || later;
  end if;
  perform set_config('rebase.releasing', 'true', true); -- spares each job the trigger z_rebase_unparked
  with parents as (
    update rebase.details d set waits = false where d.id = any(free)
  ), turns as (
    update rebase.conditions c set parked = false, awaits = null, due = null, place = case when c.place is not null then -c.id end
    where c.id = any(free)
  ), made as (
    update rebase.jobs j
    set run_at = greatest(statement_timestamp(), (select case when c.parked then c.due end from rebase.conditions c where c.id = j.id))
    where j.id = any(free)
    returning j.task
  )
  select count(*), array_agg(distinct made.task) from made into released, tasks;
  perform set_config('rebase.releasing', '', true);
  perform rebase.wake(t.task, mode) from unnest(tasks) t (task);
end
$$;
-- +goose StatementEnd
revoke all on function rebase.release from public;

-- +goose StatementBegin
create or replace function rebase.open_dependencies(awaited bigint, dead boolean) returns table (job bigint, wakes boolean)
  language sql stable
begin atomic
  select p.job, p.wakes from rebase.dependencies p where p.awaited = open_dependencies.awaited and p.outcome is null and dead is not true
  union all
  select p.job, p.wakes from rebase.dependencies p where p.awaited = open_dependencies.awaited and p.outcome = 'any';
end;
-- +goose StatementEnd
revoke all on function rebase.open_dependencies from public;

-- +goose StatementBegin
create or replace function rebase.outcome(copied text, status text) returns text
  language sql immutable
begin atomic
  select case
    when copied = 'any' then (case when status in ('pending', 'running') then 'any' else 'succeeded' end)
    when status is null then 'deleted'
    when status in ('succeeded', 'cancelled') then status
    end;
end;
-- +goose StatementEnd
revoke all on function rebase.outcome from public;

-- +goose StatementBegin
create or replace function rebase.insert_dependencies(c rebase.conditions) returns void
  language plpgsql
as $$
begin
  insert into rebase.dependencies (job, awaited, n, outcome)
  select c.id, a.id, a.n, case when c.any_outcome then 'any' end from unnest(c.after) with ordinality a (id, n)
  on conflict do nothing;
end
$$;
-- +goose StatementEnd
revoke all on function rebase.insert_dependencies from public;

-- +goose StatementBegin
create or replace function rebase.condition_set() returns trigger
  language plpgsql security definer
  set search_path = pg_catalog, pg_temp
  set enable_seqscan = off set jit = off set plan_cache_mode = force_generic_plan
as $$
declare
  enqueued boolean;
begin
  if tg_op = 'INSERT' then
    select j.created_at = statement_timestamp() and j.run_at = '9999-12-31 00:00Z'
      and new.parked and not new.failed and new.awaits is null
      and case when new.sequence is null then new.place is null and new.after <> '{}' else new.place = new.id end
    from rebase.jobs j where j.id = new.id into enqueued;
    if enqueued is not true then
      if not has_table_privilege(coalesce(nullif(current_setting('role'), 'none'), session_user), 'rebase.jobs', 'update') then
        raise exception 'only the enqueue of job % may insert its conditions', new.id using errcode = 'insufficient_privilege';
      end if;
      if not found then -- a restore of the data copies the dependencies and the nudges itself, and the jobs after them
        return null;
      end if;
    end if;
    if new.after is not null then
      perform rebase.insert_dependencies(new);
    end if;
  end if;
  insert into rebase.nudges (job) values (new.id);
  return null;
end
$$;
-- +goose StatementEnd
revoke all on function rebase.condition_set from public;

-- +goose StatementBegin
create or replace function rebase.head(name text) returns table (id bigint, parked boolean)
  language sql stable
begin atomic
  select case when f.failed then n.id else f.id end, case when f.failed then n.parked else f.parked end
  from (
    select p.id, p.parked, p.failed, p.place from rebase.conditions p
    where p.sequence = name collate "C" and p.place is not null order by p.place limit 1) f
  left join lateral (
    select p.id, p.parked, p.any_outcome from rebase.conditions p
    where f.failed and p.sequence = name collate "C" and p.place > f.place and not p.failed order by p.place limit 1) n on true
  where not f.failed or n.any_outcome;
end;
-- +goose StatementEnd
revoke all on function rebase.head from public;

-- +goose StatementBegin
create or replace function rebase.pass_dead_letters(ids bigint[]) returns bigint[]
  language plpgsql
as $$
declare
  passed bigint[]; later bigint[];
begin
  with earlier as materialized (
    select i.id as ready, e.id, (select p.failed from rebase.conditions p where p.id = e.id for update skip locked) as held
    from unnest(ids) i (id)
    cross join lateral (select p.sequence, p.place, p.any_outcome from rebase.conditions p where p.id = i.id limit 1) c
    cross join lateral (select p.id from rebase.conditions p where c.any_outcome and p.sequence = c.sequence and p.place < c.place offset 0) e
  )
  select array_agg(e.id) filter (where e.ready not in (select x.ready from earlier x where x.held is not true)),
    array_agg(e.ready) filter (where e.held is not true)
  from earlier e into passed, later;
  if passed is not null then
    update rebase.conditions c set place = null, failed = false where c.id = any(passed);
  end if;
  return later;
end
$$;
-- +goose StatementEnd
revoke all on function rebase.pass_dead_letters from public;

-- +goose StatementBegin
create or replace function rebase.advance_sequences(ids bigint[], out heads bigint[], out locked bigint[])
  language plpgsql
as $$
declare
  names text[]; free bigint[];
begin
  with member as materialized (
    select i.id, c.sequence, c.place is not null and (j.status is null or j.status in ('succeeded', 'cancelled') or c.failed <> (j.status = 'failed')) as stale
    from unnest(ids) i (id)
    cross join lateral (select p.sequence, p.place, p.failed from rebase.conditions p where p.id = i.id limit 1) c
    left join lateral (select p.status from rebase.jobs p where p.id = i.id limit 1) j on true
    where c.sequence is not null
  ), tried as materialized (
    select m.id, (select true from rebase.conditions p where p.id = m.id for update skip locked) as held from member m where m.stale
  )
  select (select array_agg(distinct m.sequence) from member m), array_agg(t.id) filter (where t.held), array_agg(t.id) filter (where t.held is null)
  from tried t into names, free, locked;
  if names is null then
    return;
  end if;

  update rebase.conditions c
  set (place, failed) = (
    select case when j.status in ('pending', 'running', 'failed') then c.place end, coalesce(j.status = 'failed', false)
    from (select) one
    left join lateral (select p.status from rebase.jobs p where p.id = c.id limit 1) j on true)
  where c.id = any(free);

  heads := array(select h.id from unnest(names) s (name) cross join lateral rebase.head(s.name) h where h.parked);
end
$$;
-- +goose StatementEnd
revoke all on function rebase.advance_sequences from public;

-- +goose StatementBegin
create or replace function rebase.copy_outcomes(waiting bigint[], mode integer) returns bigint[]
  language plpgsql
as $$
declare
  later bigint[];
begin
  perform rebase.mark(array(
    select distinct e.awaited
    from unnest(waiting) i (id)
    cross join lateral (select p.awaited, p.outcome from rebase.dependencies p where p.job = i.id offset 0) e
    where e.outcome is distinct from 'succeeded'
    and (select p.detailed is null and p.status not in ('succeeded', 'cancelled') from rebase.jobs p where p.id = e.awaited)));

  with edge as materialized (
    select e.ctid, i.id, e.outcome as copied, j.detailed, j.status = 'running' and mode <> 2 and not e.wakes as wakes,
      rebase.outcome(e.outcome, j.status) as outcome
    from unnest(waiting) i (id)
    cross join lateral (select p.ctid, p.awaited, p.outcome, p.wakes from rebase.dependencies p where p.job = i.id offset 0) e
    left join lateral (select p.status, p.detailed from rebase.jobs p where p.id = e.awaited limit 1) j on true
    where e.outcome is distinct from 'succeeded'
  ), copied as (
    -- No join with edge: a plan that was made for a small table would read a whole index.
    update rebase.dependencies e
    set (outcome, wakes) = (
      select rebase.outcome(e.outcome, j.status), coalesce(j.status = 'running', false) and mode <> 2
      from (select) one
      left join lateral (select p.status from rebase.jobs p where p.id = e.awaited limit 1) j on true)
    where e.ctid = any(array(select edge.ctid from edge where edge.wakes or edge.outcome is distinct from edge.copied))
  )
  select array_agg(edge.id) from edge where coalesce(edge.outcome, 'any') = 'any' and edge.detailed is null into later;
  return later;
end
$$;
-- +goose StatementEnd
revoke all on function rebase.copy_outcomes from public;

-- +goose StatementBegin
create or replace function rebase.cancel_dependents(waiting bigint[]) returns bigint[]
  language plpgsql
as $$
declare
  reasons jsonb; free bigint[]; locked bigint[];
begin
  with doomed as materialized (
    select i.id, format('it waited for job %s, which was %s', e.awaited, e.outcome) as reason,
      (select true from rebase.jobs p where p.id = i.id for no key update skip locked) as held
    from unnest(waiting) i (id)
    cross join lateral (
      select x.* from (select p.awaited, p.outcome from rebase.dependencies p where p.job = i.id offset 0) x
      where x.outcome in ('cancelled', 'deleted') limit 1) e
    where (select p.status from rebase.jobs p where p.id = i.id) = 'pending'
  )
  select jsonb_object_agg(d.id, d.reason), array_agg(d.id) filter (where d.held), array_agg(d.id) filter (where d.held is null)
  from doomed d into reasons, free, locked;

  update rebase.jobs j
  set status = 'cancelled', fence = 0, finished_at = statement_timestamp(), updated_at = statement_timestamp(), last_error = reasons ->> j.id::text,
    history = (case when jsonb_typeof(j.history) is distinct from 'array' then '[]' when jsonb_array_length(j.history) >= 20 then j.history - 0 else j.history end) ||
      jsonb_build_object('attempt', j.attempts, 'run', j.runs, 'started_at', j.started_at, 'ended_at', statement_timestamp(),
        'worker', j.locked_by, 'outcome', 'cancelled', 'error', reasons ->> j.id::text)
  where j.id = any(free) and j.status = 'pending';
  return locked;
end
$$;
-- +goose StatementEnd
revoke all on function rebase.cancel_dependents from public;

-- +goose StatementBegin
create or replace function rebase.choose_waiting(pending bigint[], over bigint[], most integer, out waiting bigint[], out postponed bigint[])
  language plpgsql stable
as $$
declare
  width constant integer := least(most, 500);
  share constant integer := least(width, 1 + 4 * width / greatest(cardinality(over), 1));
begin
  with brought (nudged, id) as (
    select i.id, i.id from unnest(pending) i (id)
    union all
    select i.id, e.job
    from unnest(over) i (id)
    left join lateral (select p.dead from rebase.jobs p where p.id = i.id limit 1) j on true
    cross join lateral (select p.job from rebase.open_dependencies(i.id, j.dead) p limit share) e
  ), weighed as (
    select b.id, b.nudged, 3 + last.n as cost
    from (select brought.id, min(brought.nudged) from brought group by brought.id) b (id, nudged)
    cross join lateral (select p.n from rebase.dependencies p where p.job = b.id order by p.n desc limit 1) last
  ), queued as (
    select w.id, w.cost, sum(w.cost) over (partition by w.nudged order by w.id) as turn from weighed w
  ), judged as (
    select q.id, sum(q.cost) over (order by q.turn, q.id) - q.cost < 4 * most::bigint as fits from queued q
  )
  select array_agg(j.id) filter (where j.fits), array_agg(j.id) filter (where not j.fits and j.id = any(pending))
  from judged j into waiting, postponed;
end
$$;
-- +goose StatementEnd
revoke all on function rebase.choose_waiting from public;

-- +goose StatementBegin
create or replace function rebase.settle_dependencies(pending bigint[], over bigint[], most integer, mode integer, out waiting bigint[], out locked bigint[])
  language plpgsql
as $$
declare
  awaited_jobs bigint[]; dependents bigint[]; postponed bigint[];
begin
  select
    array(select i.id from unnest(over) i (id) where (select true from rebase.open_dependencies(i.id, false) limit 1)),
    array(select i.id from unnest(pending) i (id) where (select true from rebase.dependencies p where p.job = i.id limit 1))
  into awaited_jobs, dependents;
  if awaited_jobs = '{}' and dependents = '{}' then
    return;
  end if;
  select c.waiting, c.postponed from rebase.choose_waiting(dependents, awaited_jobs, most) c into waiting, postponed;
  locked := rebase.copy_outcomes(waiting, mode);
  locked := locked || rebase.cancel_dependents(waiting);
  insert into rebase.nudges (job)
  select i.id
  from unnest(awaited_jobs) i (id)
  left join lateral (select p.dead from rebase.jobs p where p.id = i.id limit 1) j on true
  where (select true from rebase.open_dependencies(i.id, j.dead) limit 1)
  union all
  select unnest(postponed);
end
$$;
-- +goose StatementEnd
revoke all on function rebase.settle_dependencies from public;

-- +goose StatementBegin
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
-- +goose StatementEnd
grant execute on function rebase.store_step to public;

-- +goose StatementBegin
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
-- +goose StatementEnd
grant execute on function rebase.renew_attempts to public;

-- +goose StatementBegin
create or replace function rebase.journal(of_job bigint, largest integer)
  returns table (waits boolean, name text, n bigint, value text, size integer, tries integer, error text, kept boolean, remaining bigint)
  language plpgsql stable
  set search_path = pg_catalog, pg_temp
  set enable_seqscan = off set jit = off
as $$
begin
  return query
  select e.kind = 'wait', e.name collate "default", e.n, case when s.bytes <= largest then e.value::text end, s.bytes, e.tries, e.error, e.kept,
    (case when e.kind = 'try' then extract(epoch from e.deadline - statement_timestamp()) * 1000000 end)::bigint
  from rebase.steps e
  cross join lateral (select coalesce(e.size, octet_length(e.value::text)) offset 0) s (bytes)
  where e.job = of_job and e.kind > 'signal';
end
$$;
-- +goose StatementEnd
grant execute on function rebase.journal to public;

-- +goose StatementBegin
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
-- +goose StatementEnd
grant execute on function rebase.stored_value to public;

-- +goose StatementBegin
create or replace function rebase.stored_steps(of_job bigint) returns table (waits boolean, name text, n bigint, value text)
  language plpgsql stable
  set search_path = pg_catalog, pg_temp
  set enable_seqscan = off set jit = off
as $$
begin
  return query
  select e.kind = 'wait', e.name collate "default", e.n, case when e.kind = 'try' then '!' else e.value::text end
  from rebase.steps e
  where e.job = of_job and e.kind > 'signal' and (e.kind <> 'try' or e.deadline is null);
end
$$;
-- +goose StatementEnd
grant execute on function rebase.stored_steps to public;

-- +goose StatementBegin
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
-- +goose StatementEnd
revoke all on function rebase.left_over from public;

-- +goose StatementBegin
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
-- +goose StatementEnd
revoke all on function rebase.move_signals from public;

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
      'lane', lane, 'payload', payload, 'meta', meta, 'run_at', run_at, 'max_attempts', max_attempts, 'slot_zone', slot_zone, 'key', idempotency_key));
  end if;
  insert into rebase.nudges (job) values (holder);
  perform rebase.wake(task, mode);
  return fits;
end
$$;
-- +goose StatementEnd
grant execute on function rebase.signal_key to public;

-- +goose StatementBegin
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
-- +goose StatementEnd
revoke all on function rebase.forward_key from public;

-- +goose StatementBegin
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
-- +goose StatementEnd
revoke all on function rebase.forward_signals from public;

-- +goose StatementBegin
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
-- +goose StatementEnd
revoke all on function rebase.unkey_signals from public;

-- +goose StatementBegin
create or replace function rebase.fail_try(job bigint, token bigint, name text, nth integer, error text, took interval, delay interval) returns void
  language plpgsql
  set search_path = pg_catalog, pg_temp
  set enable_seqscan = off set jit = off
as $$
#variable_conflict use_column
begin
  perform rebase.hold_job(fail_try.job, token, false);
  insert into rebase.steps (job, kind, name, tries, error, deadline)
  values (fail_try.job, 'try', fail_try.name, nth, fail_try.error, statement_timestamp() + delay)
  on conflict (job, kind, name, n) do update set at = excluded.at, tries = excluded.tries, error = excluded.error, deadline = excluded.deadline;
  update rebase.jobs j
  set last_error = fail_try.error,
    history = (case when jsonb_typeof(j.history) is distinct from 'array' then '[]' when jsonb_array_length(j.history) >= 20 then j.history - 0 else j.history end) ||
      jsonb_build_object('attempt', j.attempts, 'run', j.runs, 'started_at', statement_timestamp() - took, 'ended_at', statement_timestamp(),
        'worker', j.locked_by, 'outcome', 'tried', 'error', left(fail_try.error, 500), 'step', fail_try.name)
  where j.id = fail_try.job;
end
$$;
-- +goose StatementEnd
grant execute on function rebase.fail_try to public;

-- +goose StatementBegin
create or replace function rebase.keep_failures(job bigint, token bigint, names text[]) returns void
  language plpgsql
  set search_path = pg_catalog, pg_temp
  set enable_seqscan = off set jit = off
as $$
declare
  marked integer;
begin
  perform rebase.hold_job(job, token, false);
  update rebase.steps e set kept = true where e.job = keep_failures.job and e.kind = 'try' and e.name = any(names) and e.deadline is null;
  get diagnostics marked = row_count;
  if marked < cardinality(names) then
    raise exception 'job % has lost the failure of a step', job using errcode = 'RB001';
  end if;
end
$$;
-- +goose StatementEnd
grant execute on function rebase.keep_failures to public;

-- +goose StatementBegin
create or replace function rebase.reset_tries(of_job bigint) returns void
  language plpgsql
as $$
begin
  delete from rebase.steps e
  where e.job = of_job and e.kind = 'try' and e.kept is null and not exists (
    select from rebase.steps l
    where l.job = of_job and l.kind in ('step', 'wait')
    and case when e.deadline is null then l.at >= e.at else l.kind = 'step' and l.name = e.name end);
end
$$;
-- +goose StatementEnd
revoke all on function rebase.reset_tries from public;

-- +goose StatementBegin
create or replace function rebase.faults(ids bigint[]) returns table (job bigint, fault text)
  language plpgsql stable
  set enable_seqscan = off set enable_bitmapscan = off set jit = off set plan_cache_mode = force_generic_plan
as $$
declare
  first constant xid8 := rebase.first_nudge();
  nudged constant bigint[] := array(select n.job from rebase.nudges n where n.made >= first);
  covered constant bigint[] := nudged || rebase.waiters(nudged);
  ready constant bigint[] := rebase.ready(ids);
begin
  return query
  with judged as materialized (
    select i.id, case
      when j.status is null then 'deleted'
      when j.detailed is null and j.run_at <> '9999-12-31 00:00Z' and (c.id is not null or d.id is not null) then 'foreign'
      when c.place is not null and (j.status in ('succeeded', 'cancelled') or c.failed <> (j.status = 'failed')) then 'status'
      when d.parent is not null and d.ended <> (j.finished_at is not null) then 'status'
      when j.status = 'pending' and c.parked and c.sequence is not null and c.place is null then 'place'
      when j.status = 'pending' and c.parked and c.after is not null and i.id <> all(ready) then (
        select case
          when count(*) < cardinality(c.after) then 'dependencies'
          when bool_or(e.outcome is distinct from 'succeeded' and e.awaited not in (select unnest(nudged)) and (
            a.detailed is null or e.outcome in ('cancelled', 'deleted') or e.outcome is distinct from rebase.outcome(e.outcome, a.status))) then 'outcome'
          end
        from (select p.awaited, p.outcome from rebase.dependencies p where p.job = i.id offset 0) e
        left join lateral (select p.status, p.detailed from rebase.jobs p where p.id = e.awaited limit 1) a on true)
      when i.id = any(ready) then 'ready'
      end as fault
    from unnest(ids) i (id)
    left join lateral (select p.status, p.run_at, p.finished_at, p.detailed from rebase.jobs p where p.id = i.id limit 1) j on true
    left join lateral (select p.id, p.place, p.parked, p.failed, p.sequence, p.after from rebase.conditions p where p.id = i.id limit 1) c on true
    left join lateral (select p.id, p.parent, p.ended from rebase.details p where p.id = i.id limit 1) d on true
    where i.id not in (select unnest(covered))
    and (c.id is not null or d.id is not null or (select true from rebase.steps p where p.job = i.id limit 1))
  )
  select x.id, x.fault from judged x where x.fault is not null;
end
$$;
-- +goose StatementEnd
revoke all on function rebase.faults from public;

-- +goose StatementBegin
create or replace function rebase.choose_slice(start bigint, most integer, out ids bigint[], out last bigint)
  language plpgsql stable
  set enable_sort = off
as $$
declare
  oldest constant bigint := coalesce((select j.id from rebase.jobs j order by j.id limit 1), 0);
  newest constant bigint := coalesce((select j.id from rebase.jobs j order by j.id desc limit 1), 0);
  spent integer := 0;
  id bigint; units integer;
begin
  ids := '{}';
  for id, units in
    (select c.id, case when c.parked or c.place is not null or c.awaits is not null then 1 + coalesce(cardinality(c.after), 0) end
      from rebase.conditions c where c.id > start order by c.id)
    union all
    (select d.id, case when d.waits or d.parent is not null and not d.ended then 1 end from rebase.details d where d.id > start order by d.id)
    union all
    (select s.job, null::integer from rebase.steps s where s.job > start and s.job < oldest order by s.job)
    union all
    (select s.job, null::integer from rebase.steps s where s.job > greatest(start, newest) order by s.job)
    order by 1
  loop
    if spent >= 20 * most and id > last then
      return;
    end if;
    last := id;
    spent := spent + 1;
    if (units is not null or id not between oldest and newest) and id is distinct from ids[cardinality(ids)] then
      ids := ids || id;
      spent := spent + 20 * coalesce(units, 1);
    end if;
  end loop;
  last := null;
end
$$;
-- +goose StatementEnd
revoke all on function rebase.choose_slice from public;

-- +goose StatementBegin
create or replace function rebase.repair_job(job bigint, fault text) returns void
  language plpgsql
as $$
declare
  name text;
begin
  -- A pass cannot find the parent of a deleted job.
  insert into rebase.nudges (job) select repair_job.job union all select d.parent from rebase.details d where d.id = repair_job.job and d.parent is not null;
  if fault = 'dependencies' then
    perform rebase.insert_dependencies(c) from rebase.conditions c where c.id = job;
  elsif fault = 'place' then
    perform rebase.reopen(j.id, false, j.run_at = '9999-12-31 00:00Z')
    from (select p.id, p.run_at from rebase.jobs p where p.id = job and p.status = 'pending' for no key update skip locked) j;
  elsif fault = 'foreign' and (select j.detailed is null from rebase.jobs j where j.id = job for no key update skip locked) then
    delete from rebase.details d where d.id = job;
    delete from rebase.conditions c where c.id = job returning c.sequence into name;
    insert into rebase.nudges (job) select h.id from rebase.head(name) h;
    delete from rebase.dependencies e where e.job = repair_job.job;
    delete from rebase.steps e where e.job = repair_job.job and e.item is null; -- as in rebase.pass
  end if;
end
$$;
-- +goose StatementEnd
revoke all on function rebase.repair_job from public;

-- +goose StatementBegin
create or replace function rebase.repair(resume bigint, most integer, out next bigint, out jobs bigint[], out faults text[])
  language plpgsql security definer
  set search_path = pg_catalog, pg_temp
  set enable_seqscan = off set enable_bitmapscan = off set jit = off set plan_cache_mode = force_generic_plan
as $$
declare
  start bigint; ids bigint[]; first xid8;
begin
  perform rebase.require_operator();
  -- A job that a policy hides from the owner would seem deleted.
  if row_security_active('rebase.jobs') or not pg_try_advisory_xact_lock(7239, 1) then
    return;
  end if;
  select coalesce(r.after, 0) from rebase.repairs r
  where r.after = resume or r.checked_at not between clock_timestamp() - interval '50 s' and clock_timestamp() into start;
  if not found then
    insert into rebase.repairs (checked_at) values (statement_timestamp()) on conflict do nothing;
    return;
  end if;

  -- While the passes are behind, a slice would read all their nudges.
  first := rebase.first_nudge();
  if (select true from rebase.nudges n where n.made >= first order by n.made offset 2 * most limit 1) then
    next := start;
  else
    select s.ids, s.last from rebase.choose_slice(start, most) s into ids, next;
    select array_agg(f.job), array_agg(f.fault) from rebase.faults(ids) f into jobs, faults;
    perform rebase.repair_job(f.job, f.fault) from unnest(jobs, faults) f (job, fault);
  end if;
  update rebase.repairs set after = next, checked_at = statement_timestamp();
end
$$;
-- +goose StatementEnd
grant execute on function rebase.repair to public;

-- +goose StatementBegin
create or replace function rebase.forget_steps(job bigint, names text[], out missing text, out acted_on text, out later text[], out waited boolean)
  language plpgsql strict security definer
  set search_path = pg_catalog, pg_temp
  set enable_seqscan = off set jit = off set row_security = off
as $$
declare
  its_run_at timestamptz;
begin
  perform rebase.require_operator();
  -- An attempt writes steps under this lock, and reads them only once.
  select j.run_at from rebase.jobs j where j.id = job and j.status in ('pending', 'failed') for no key update into its_run_at;
  if not found then
    return;
  end if;
  select n.name
  from unnest(names) n (name)
  where n.name collate "C" not in (select e.name from rebase.steps e where e.job = forget_steps.job and e.kind <> 'signal')
  limit 1 into missing;
  if missing is not null then
    return;
  end if;
  select e.name, array_agg(distinct l.name order by l.name)
  from rebase.steps e
  join rebase.steps l on l.job = e.job and l.at >= e.at and (l.kind in ('step', 'wait') or l.kind = 'try' and e.kept)
  where e.job = forget_steps.job and e.kind = 'try' and e.deadline is null and e.name = any(names) and l.name <> all(names) and l.name <> ''
  group by e.name, e.at
  order by e.at
  limit 1 into acted_on, later;
  if acted_on is not null then
    return;
  end if;
  delete from rebase.steps e where e.job = forget_steps.job and e.kind <> 'signal' and e.name = any(names);
  update rebase.conditions c set awaits = null where c.id = job and c.awaits = any(names) and c.due = its_run_at;
  waited := found;
end
$$;
-- +goose StatementEnd
grant execute on function rebase.forget_steps to public;

create or replace trigger rebase_cancelled after update of finished_at on rebase.jobs
  for each row when (new.status = 'cancelled' and old.finished_at is null) execute function rebase.publish_cancellation();

create or replace trigger rebase_withdrawn after delete on rebase.jobs
  for each row when (old.status = 'cancelled' and old.finished_at >= now()) execute function rebase.withdraw_cancellation();

create or replace trigger z_rebase_changed after update of finished_at, dead on rebase.jobs
  for each row when (new.detailed and ((new.finished_at is null) <> (old.finished_at is null) or new.dead <> old.dead and new.finished_at is not null))
  execute function rebase.changed();

create or replace trigger rebase_unkeyed after delete on rebase.jobs
  for each row when (old.key_hash is not null and old.status <> 'succeeded') execute function rebase.unkey_signals();

-- +goose StatementBegin
-- Existing roles get the privileges that the manual lists for new ones. A worker no longer relies on grants to public. A role that only
-- enqueues loses the privileges with which it could forge the steps, the checkpoint or the result of another job.
do $$
declare
  g record;
begin
  for g in
    select case when a.grantee = 0 then 'public' else a.grantee::regrole::text end as role, c.relname,
      coalesce(r.rolname, 'public') as name
    from pg_class c
    cross join lateral aclexplode(c.relacl) a
    left join pg_roles r on r.oid = a.grantee
    where c.oid in ('rebase.claims'::regclass, 'rebase.steps'::regclass, 'rebase.details'::regclass)
    and a.privilege_type = 'INSERT' and a.grantee <> c.relowner
  loop
    if g.relname = 'claims' then
      execute format('grant select on rebase.nudges, rebase.dependencies to %1$s; grant update on rebase.subscriptions to %1$s', g.role);
    elsif g.relname = 'steps' and not has_table_privilege(g.name, 'rebase.steps', 'update') then
      execute format('revoke insert on rebase.steps from %s', g.role);
    elsif g.relname = 'details' and not has_table_privilege(g.name, 'rebase.details', 'update') and not has_table_privilege(g.name, 'rebase.jobs', 'update') then
      execute format('revoke insert on rebase.details from %1$s; grant insert (id, parent, waits) on rebase.details to %1$s', g.role);
    end if;
  end loop;
end
$$;
-- +goose StatementEnd

create constraint trigger record_job after insert or update of until on rebase.keys
  deferrable initially deferred for each row execute function rebase.record_job();

insert into rebase.migrations (version, min_reader) values (23, 1);
