-- +goose Up
-- A workflow can wait for one child, or for the first of several events, and its children end with it.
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
    select p.proowner from pg_proc p
    where p.oid in ('rebase.pass'::regproc, 'rebase.ready'::regproc, 'rebase.reopen'::regproc, 'rebase.faults'::regproc, 'rebase.await'::regproc)
    union
    select c.relowner from pg_class c where c.oid in ('rebase.details'::regclass, 'rebase.steps'::regclass));
  select p.pronamespace from pg_proc p where p.oid = 'rebase.pass'::regproc into space;
  able := array(
    select r.name from (select current_user union select pg_get_userbyid(unnest(holders))) r (name)
    where (select bool_and(pg_has_role(r.name, h.role, 'usage')) from unnest(holders) h (role))
    and has_schema_privilege(r.name, space, 'create') and has_table_privilege(r.name, 'rebase.migrations', 'insert')
    order by 1);
  if current_user <> all(able) then
    raise exception 'the role % may not change rebase.steps, rebase.details and the functions of a pass; migrate as a superuser, or as %',
      quote_ident(current_user),
      coalesce('the role ' || quote_ident(able[1]), format('a member of %s with CREATE on the schema %s, and SELECT and INSERT on rebase.migrations',
        array_to_string(holders, ' and '), space))
      using errcode = 'insufficient_privilege';
  end if;
end $$;
-- +goose StatementEnd

alter table rebase.details add column started boolean;
alter table rebase.steps add column signals text[] collate "C", add column children bigint[];

-- +goose StatementBegin
create or replace function rebase.reopen(job bigint, succeeded boolean, parked boolean) returns void
  language plpgsql
as $$
declare
  -- The same statement may have reopened children whose details do not show this yet.
  children constant boolean := exists (
    select from rebase.details c
    where c.parent = job and c.started is null and (select j.finished_at is null from rebase.jobs j where j.id = c.id));
  its_parent bigint; parks boolean;
begin
  update rebase.conditions c
  set parked = c.sequence is not null or c.after is not null, failed = false, awaits = null,
    -- see Edit.RunAt
    due = (select j.run_at from rebase.jobs j where j.id = job and j.run_at > statement_timestamp() and not reopen.parked),
    place = case when c.sequence is not null then coalesce(c.place, c.id) end
  where c.id = job
  returning c.parked into parks;
  update rebase.details d
  set ended = false, result = null, progress = null, saved = case when not succeeded then d.saved end, waits = children or d.waits and parked,
    started = case when d.started is not null then (select j.finished_at is null or j.dead from rebase.jobs j where j.id = d.parent) is true end
  where d.id = job
  returning d.parent into its_parent;
  if (parks or found and children) and not parked then
    update rebase.jobs j set run_at = '9999-12-31 00:00Z' where j.id = job;
  end if;
  if succeeded then
    delete from rebase.steps e where e.job = reopen.job and e.item is null; -- see signals.sql
  else
    perform rebase.reset_tries(job);
    update rebase.steps e set value = null
    where e.job = reopen.job and e.kind = 'wait' and case when e.children is not null and e.value::text like '[{"child":%' then
      (select j.status <> 'succeeded' from rebase.jobs j where j.id = (e.value -> 0 ->> 'child')::bigint)
      and not exists (select from rebase.steps l where l.job = reopen.job and l.kind in ('step', 'try', 'wait') and l.at > e.at) end;
    update rebase.details c set started = true
    where (select true from rebase.steps e where e.job = reopen.job limit 1) and c.parent = job and not c.ended and not c.started;
  end if;
  perform from rebase.details d where d.id = its_parent for key share; -- see rebase.release
end
$$;
-- +goose StatementEnd

-- +goose StatementBegin
create or replace function rebase.pass(most integer, omitted bigint[], mode integer, alone boolean, out taken integer, out released integer, out put_off integer)
  language plpgsql strict security definer
  set search_path = pg_catalog, pg_temp
  set enable_seqscan = off set enable_bitmapscan = off set jit = off set plan_cache_mode = force_generic_plan
as $$
declare
  ids bigint[]; pending bigint[]; over bigint[]; dead bigint[]; deleted bigint[]; unmarked bigint[];
  heads bigint[]; candidates bigint[]; later bigint[]; places tid[];
  parents bigint[]; -- those of "over" that have unfinished children of Workflow.Start
  linked boolean; -- a nudged job has more than a sequence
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
    array_agg(i.id) filter (where j.status is null), array_agg(i.id) filter (where j.status is not null and j.detailed is null),
    array_agg(i.id) filter (where case when j.status is null or j.status in ('succeeded', 'cancelled') then (
      select true from rebase.details k -- as in rebase.ready
      where k.parent between i.id and i.id and not k.ended and k.started
      order by k.parent desc, k.id desc limit 1) end)
  from (select gone.job, count(*) from gone group by gone.job) i (id, nudges)
  left join lateral (select p.status, p.detailed from rebase.jobs p where p.id = i.id limit 1) j on true
  into taken, ids, pending, over, dead, deleted, unmarked, parents;
  if taken = 0 then
    return;
  end if;

  -- Copy the present status of the nudged jobs into the sequences, the details and the dependencies. "later" collects
  -- the locked jobs. A row that is committed after the test for "linked" comes with a nudge of its own.
  linked := exists (
    select from unnest(ids) i (id)
    where (select true from rebase.details p where p.id = i.id)
    or (select true from rebase.steps p where p.job = i.id limit 1)
    or (select true from rebase.dependencies p where p.job = i.id limit 1)
    or (select true from rebase.dependencies p where p.awaited = i.id limit 1));
  if linked then
    later := rebase.copy_status(ids);
  end if;
  if unmarked is not null then -- a plain job has got a signal, which must be deleted with it
    later := later || rebase.mark(unmarked);
  end if;
  select s.heads, later || s.locked from rebase.advance_sequences(ids) s into heads, later;
  if linked then
    select s.waiting, later || s.locked from rebase.settle_dependencies(pending, over || dead, most, mode) s into candidates, later;
  end if;
  if candidates is not null then
    others := rebase.wake_subscribers(candidates, mode);
  end if;
  if parents is not null then
    select others + c.woken, later || c.locked from rebase.end_children(parents, most, mode) c into others, later;
  end if;
  if linked and over || unmarked is not null then
    select others + f.moved, later || f.locked from rebase.forward_signals(over || unmarked, mode) f into others, later;
  end if;
  if deleted is not null then
    delete from rebase.conditions c where c.id = any(deleted);
    delete from rebase.dependencies e where e.job = any(deleted);
    delete from rebase.steps e where e.job = any(deleted) and e.item is null; -- see signals.sql
  end if;

  -- Release the heads of the sequences, and the ready jobs among the dependents, the parents and the jobs that await a
  -- signal.
  if linked then
    candidates := array(
      select unnest(candidates || rebase.waiters(ids))
      union
      select i.id from unnest(pending) i (id) where (select c.awaits from rebase.conditions c where c.id = i.id) is not null);
    heads := array(select unnest(heads) union select unnest(rebase.ready(candidates)));
  end if;
  released := others;
  if heads <> '{}' then
    select others + r.released, later || r.locked from rebase.release(heads, mode) r into released, later;
  end if;
  if later <> '{}' then
    insert into rebase.nudges (job) select distinct unnest(later);
    get diagnostics put_off = row_count;
  end if;
end
$$;
-- +goose StatementEnd

-- +goose StatementBegin
create or replace function rebase.ready(ids bigint[]) returns bigint[]
  language plpgsql stable
as $$
begin
  return array(
    select i.id
    from unnest(ids) i (id)
    cross join lateral (select p.status, p.run_at from rebase.jobs p where p.id = i.id limit 1) j
    left join lateral (select p.waits from rebase.details p where p.id = i.id and j.run_at = '9999-12-31 00:00Z' limit 1) d on true
    left join lateral (select p.parked, p.sequence, p.after, p.awaits, p.due from rebase.conditions p where p.id = i.id limit 1) c on true
    cross join lateral (
      select d.waits is true as parent, case when c.due = j.run_at and c.due > statement_timestamp() then c.awaits end as awaits
    ) w
    where j.status = 'pending' and (c.parked or w.parent or w.awaits is not null) and case
      when c.parked and c.sequence is not null and i.id is distinct from (select h.id from rebase.head(c.sequence) h) then false
      when c.parked and c.after is not null and cardinality(c.after) > (
        select count(*) filter (where e.outcome = 'succeeded') from rebase.dependencies e where e.job = i.id) then false
      -- Children mostly end in order, so details_open has its dead entries at the front. With an equality, the primary
      -- key would also provide the order.
      when w.parent or w.awaits = '' then (
        select k.id from rebase.details k
        where k.parent between i.id and i.id and not k.ended
        order by k.parent desc, k.id desc limit 1) is null
      when w.awaits is not null then coalesce(
        (select case when e.children is not null then (rebase.first_event(i.id, e.signals, e.children)).happened is not null end
          from rebase.steps e where e.job = i.id and e.kind = 'wait' and e.name = w.awaits order by e.n desc limit 1),
        (select e.n from rebase.steps e where e.job = i.id and e.kind = 'signal' and e.name = w.awaits limit 1) is not null)
      else true
      end);
end
$$;
-- +goose StatementEnd

-- +goose StatementBegin
create or replace function rebase.first_event(of_job bigint, names text[], ids bigint[], out signal text, out nth bigint, out child bigint, out happened timestamptz)
  language plpgsql stable
as $$
begin
  select x.signal, x.n, x.child, x.at
  from (
    select s.name as signal, e.n, null::bigint as child, e.at
    from unnest(names) s (name)
    cross join lateral (select p.n, p.at from rebase.steps p where p.job = of_job and p.kind = 'signal' and p.name = s.name order by p.n limit 1) e
    union all
    select null, null, c.id, coalesce(j.finished_at, '-infinity')
    from unnest(ids) c (id)
    left join lateral (select p.id, p.finished_at from rebase.jobs p where p.id = c.id limit 1) j on true
    where j.id is null or j.finished_at is not null
  ) x
  order by x.at, x.n, x.child
  limit 1 into signal, nth, child, happened;
end
$$;
-- +goose StatementEnd
grant execute on function rebase.first_event to public;

-- +goose StatementBegin
create or replace function rebase.await_first(job bigint, token bigint, name text, nth bigint, timeout interval, signals text[], children bigint[],
  out outcome text, out remaining bigint)
  language plpgsql
  set search_path = pg_catalog, pg_temp
  set enable_seqscan = off set enable_bitmapscan = off set jit = off set plan_cache_mode = force_generic_plan
as $$
#variable_conflict use_column
declare
  ends timestamptz; first record;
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
    returning '[{"signal":' || to_json(e.name)::text || ',"value":' || e.value::text || '}]' into outcome;
  elsif first.happened <= ends then
    outcome := '[{"child":' || first.child || '}]';
  elsif ends <= statement_timestamp() then
    outcome := '[]';
  end if;
  remaining := case when outcome is null then extract(epoch from ends - statement_timestamp()) * 1000000 end;
  insert into rebase.steps (job, kind, name, n, deadline, value, signals, children)
  values (await_first.job, 'wait', await_first.name, nth, ends, outcome::json, coalesce(await_first.signals, '{}'), coalesce(await_first.children, '{}'))
  on conflict (job, kind, name, n) do update set sleeps = false, value = excluded.value, signals = excluded.signals, children = excluded.children;
end
$$;
-- +goose StatementEnd
grant execute on function rebase.await_first to public;

-- +goose StatementBegin
create or replace function rebase.await_child(job bigint, token bigint, name text, child bigint, out status text, out error text, out result text)
  language plpgsql
  set search_path = pg_catalog, pg_temp
  set enable_seqscan = off set enable_bitmapscan = off set jit = off set plan_cache_mode = force_generic_plan
as $$
#variable_conflict use_column
begin
  perform rebase.hold_job(await_child.job, token, false);
  select coalesce(j.status, ''), coalesce(j.last_error, ''), (select d.result::text from rebase.details d where d.id = child and j.status = 'succeeded')
  from (select) one
  left join lateral (select p.status, p.last_error from rebase.jobs p where p.id = child limit 1) j on true
  into status, error, result;
  if await_child.status in ('pending', 'running') then
    insert into rebase.steps (job, kind, name, signals, children) values (await_child.job, 'wait', await_child.name, '{}', array[child])
    on conflict (job, kind, name, n) do update set children = excluded.children;
  else
    delete from rebase.steps e where e.job = await_child.job and e.kind = 'wait' and e.name = await_child.name and e.n = 0;
  end if;
end
$$;
-- +goose StatementEnd
grant execute on function rebase.await_child to public;

-- +goose StatementBegin
create or replace function rebase.end_children(parents bigint[], most integer, mode integer, out woken integer, out locked bigint[])
  language plpgsql
as $$
declare
  room integer := least(most, 500) / 5 + 1;
  family record; cancelled bigint[];
begin
  for family in
    select i.id as parent, k.id as child, (select j.status from rebase.jobs j where j.id = i.id) as status
    from unnest(parents) i (id)
    cross join lateral (
      select p.id from rebase.details p -- as in rebase.ready
      where p.parent between i.id and i.id and not p.ended and p.started
      order by p.parent desc, p.id desc) k
    where (select j.finished_at is null from rebase.jobs j where j.id = k.id)
  loop
    if room = 0 then
      insert into rebase.nudges (job) select unnest(parents[array_position(parents, family.parent):]);
      exit;
    end if;
    if (select true from rebase.jobs j where j.id = family.child for no key update skip locked) is null
      or (select true from rebase.details d where d.id = family.child for no key update skip locked) is null then
      locked := locked || family.parent;
      continue;
    end if;
    room := room - 1;
    if family.status = 'succeeded' then
      update rebase.details d set started = false where d.id = family.child;
    elsif coalesce(family.status, 'cancelled') = 'cancelled' then -- otherwise the parent has just been retried
      perform rebase.cancel(family.child, format('its parent, job %s, was %s', family.parent, coalesce(family.status, 'deleted')), mode);
      cancelled := cancelled || family.child;
    end if;
  end loop;
  woken := case when cancelled is null then 0 else rebase.wake_subscribers(cancelled, mode) end;
end
$$;
-- +goose StatementEnd
revoke all on function rebase.end_children from public;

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
      when d.started and not d.ended and d.parent not in (select unnest(nudged))
        and (select p.status <> 'cancelled' from rebase.jobs p where p.id = d.parent) is not true then 'orphan'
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
    left join lateral (select p.id, p.parent, p.ended, p.started from rebase.details p where p.id = i.id limit 1) d on true
    where i.id not in (select unnest(covered))
    and (c.id is not null or d.id is not null or (select true from rebase.steps p where p.job = i.id limit 1))
  )
  select x.id, x.fault from judged x where x.fault is not null;
end
$$;
-- +goose StatementEnd

-- Each new function gets the owner of the function that calls it, or that it resembles.
-- +goose StatementBegin
do $$
declare
  f record;
begin
  if not has_table_privilege('pg_proc', 'select') then
    -- The owner of rebase.pass is hidden, and must call this function, which has only the privileges of its caller.
    grant execute on function rebase.end_children to public;
    return;
  end if;
  for f in
    select n.id, model.proowner::regrole as heir
    from (values ('rebase.end_children'::regproc, 'rebase.pass'::regproc), ('rebase.first_event', 'rebase.ready'),
      ('rebase.await_first', 'rebase.await'), ('rebase.await_child', 'rebase.await')) n (id, model)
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

insert into rebase.migrations (version, min_reader) values (28, 1);
