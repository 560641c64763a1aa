-- +goose Up
-- Waiting jobs can be repaired, and can follow any outcome. Steps can fail for good, and cancellations are published. The files in
-- schema/ explain these definitions.

-- An enqueue with UniqueFor locks rebase.keys before rebase.jobs, so this table comes first. The weaker locks wait for a vacuum, and block no job.
do $$ begin lock table rebase.jobs, rebase.conditions, rebase.keys in share update exclusive mode; end $$;
alter table rebase.keys add column job bigint;

-- These weaker locks first wait for a vacuum, and block no job.
do $$ begin lock table rebase.jobs, rebase.conditions in share update exclusive mode; end $$;

-- This locks rebase.jobs until the commit, also against readers. Writers lock that table before the others, so it comes first. A weaker lock
-- that is raised later could deadlock with a transaction that reads a job and then enqueues one.
alter trigger rebase_changed on rebase.jobs rename to z_rebase_changed;
alter trigger rebase_unparked on rebase.jobs rename to z_rebase_unparked;

alter table rebase.conditions add column any_outcome boolean not null default false;

alter table rebase.steps add column key_task text collate "C", add column key_hash bytea, add column item jsonb;
create index steps_keyed on rebase.steps (key_hash) where key_hash is not null;

alter table rebase.steps add column size integer, add column tries integer, add column error text, add column kept boolean;

-- The files in schema/ explain these definitions.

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
    delete from rebase.conditions;
    delete from rebase.dependencies;
    delete from rebase.steps;
    insert into rebase.nudges (job) select d.id from rebase.details d;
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
    from (select p.job, p.wakes from rebase.dependencies p where p.awaited = old.id and p.outcome is null limit 20) e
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
      (select p.job from rebase.dependencies p where p.awaited = wake_waiters.job and p.outcome is null limit 20)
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
  ids bigint[]; pending bigint[]; over bigint[]; deleted bigint[]; unmarked bigint[];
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
    array_agg(i.id) filter (where j.status is null or j.status in ('succeeded', 'cancelled')),
    array_agg(i.id) filter (where j.status is null), array_agg(i.id) filter (where j.status is not null and j.detailed is null)
  from (select gone.job, count(*) from gone group by gone.job) i (id, nudges)
  left join lateral (select p.status, p.detailed from rebase.jobs p where p.id = i.id limit 1) j on true
  into taken, ids, pending, over, deleted, unmarked;
  if taken = 0 then
    return;
  end if;

  -- Copy the present status of the nudged jobs into the details, the sequences and the dependencies. "later" collects the locked jobs.
  later := rebase.copy_status(ids);
  if unmarked is not null then -- a plain job has got a signal, which must be deleted with it
    later := later || rebase.mark(unmarked);
  end if;
  select s.heads, later || s.locked from rebase.advance_sequences(ids) s into heads, later;
  select s.waiting, later || s.locked from rebase.settle_dependencies(pending, over, most, mode) s into candidates, later;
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
begin
  perform rebase.hold_job(job, token, false);
  update rebase.steps e set kept = true where e.job = keep_failures.job and e.kind = 'try' and e.name = any(names);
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
create or replace function rebase.forget_steps(job bigint, names text[], out missing text, out waited boolean)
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
  delete from rebase.steps e where e.job = forget_steps.job and e.kind <> 'signal' and e.name = any(names);
  update rebase.conditions c set awaits = null where c.id = job and c.awaits = any(names) and c.due = its_run_at;
  waited := found;
end
$$;
-- +goose StatementEnd
grant execute on function rebase.forget_steps to public;

-- A trigger locks its table until the commit, so triggers come last. This weaker lock first waits for a vacuum, and blocks no job.
do $$ begin lock table rebase.jobs in share update exclusive mode; end $$;
create or replace trigger rebase_cancelled after update of finished_at on rebase.jobs
  for each row when (new.status = 'cancelled' and old.finished_at is null) execute function rebase.publish_cancellation();

-- A trigger locks its table until the commit, so triggers come last. This weaker lock first waits for a vacuum, and blocks no job.
do $$ begin lock table rebase.jobs in share update exclusive mode; end $$;
create or replace trigger rebase_withdrawn after delete on rebase.jobs
  for each row when (old.status = 'cancelled' and old.finished_at >= now()) execute function rebase.withdraw_cancellation();

-- A trigger locks its table until the commit, so triggers come last. This weaker lock first waits for a vacuum, and blocks no job.
do $$ begin lock table rebase.jobs in share update exclusive mode; end $$;
create or replace trigger rebase_unkeyed after delete on rebase.jobs
  for each row when (old.key_hash is not null and old.status <> 'succeeded') execute function rebase.unkey_signals();

-- A trigger locks its table until the commit, so triggers come last. This weaker lock first waits for a vacuum, and blocks no job.
do $$ begin lock table rebase.jobs in share update exclusive mode; end $$;
create or replace trigger z_rebase_changed after update of finished_at, dead on rebase.jobs
  for each row when (new.detailed and ((new.finished_at is null) <> (old.finished_at is null) or new.dead <> old.dead and new.finished_at is not null))
  execute function rebase.changed();

create constraint trigger record_job after insert or update of until on rebase.keys
  deferrable initially deferred for each row execute function rebase.record_job();

insert into rebase.migrations (version, min_reader) values (23, 1);
