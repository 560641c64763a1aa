-- +goose Up
-- Passes are fair, and their work on dependencies is bounded. A claim that counts running jobs reads only the claims of its task. Under an
-- old snapshot, neither reads the deleted rows again and again. The files in schema/ explain these definitions.

-- These weaker locks first wait for a vacuum, and block no job.
do $$ begin lock table rebase.dependencies, rebase.nudges, rebase.claims in share update exclusive mode; end $$;

-- This applies to new entries, and does not build the index again.
alter index rebase.dependencies_awaited set (deduplicate_items = off);

-- The default is computed once for the existing rows, so no table is rewritten. The transactions of applications can hold rebase.nudges
-- for longer than workers hold rebase.claims, so it comes first.
alter table rebase.nudges add column made xid8 not null default pg_current_xact_id();
create index nudges_made on rebase.nudges (made, id);

alter table rebase.claims
  add column made xid8 not null default pg_current_xact_id(),
  add column tasks text[] collate "C",
  add column lanes text[] collate "C";
create index claims_made on rebase.claims (made);

-- +goose StatementBegin
create or replace function rebase.floor(name text) returns xid8
  language sql stable
begin atomic
  select case
    when split_part(current_setting('rebase.floor_' || name, true), ' ', 1) = (date_part('epoch', statement_timestamp())::bigint / 60)::text
    then split_part(current_setting('rebase.floor_' || name, true), ' ', 2)::xid8
    else '0'
    end;
end;
-- +goose StatementEnd
grant execute on function rebase.floor to public;

-- +goose StatementBegin
create or replace function rebase.set_floor(name text, made xid8) returns text
  language sql volatile
begin atomic
  select set_config('rebase.floor_' || name, (date_part('epoch', statement_timestamp())::bigint / 60)::text || ' ' || made::text, false);
end;
-- +goose StatementEnd
grant execute on function rebase.set_floor to public;

-- +goose StatementBegin
create or replace function rebase.claims_of(task text, lanes text[]) returns tid[]
  language plpgsql stable
  set search_path = pg_catalog, pg_temp
  set enable_seqscan = off set enable_indexscan = off set enable_bitmapscan = on set jit = off
as $$
declare
  name constant text := encode(sha256(convert_to(task, 'UTF8')), 'hex');
  floor constant xid8 := rebase.floor(name);
  first xid8; places tid[];
begin
  select min(k.made), array_agg(k.ctid) filter (where (k.lanes && claims_of.lanes collate "C") is not false)
  from rebase.claims k
  where k.made >= floor and (task collate "C" = any(k.tasks)) is not false
  into first, places;
  perform rebase.set_floor(name, least(first, pg_snapshot_xmin(pg_current_snapshot())));
  return coalesce(places, '{}');
end
$$;
-- +goose StatementEnd
grant execute on function rebase.claims_of to public;

-- +goose StatementBegin
create or replace function rebase.first_nudge() returns xid8
  language plpgsql stable
as $$
declare
  first xid8; unused text;
begin
  select n.made from rebase.nudges n where n.made >= rebase.floor('nudges') order by n.made limit 1 into first;
  unused := rebase.set_floor('nudges', least(first, pg_snapshot_xmin(pg_current_snapshot()))); -- cheaper than "perform"
  return first;
end
$$;
-- +goose StatementEnd
grant execute on function rebase.first_nudge to public;

-- +goose StatementBegin
create or replace function rebase.choose_nudges(most integer, omitted bigint[]) returns tid[]
  language plpgsql
as $$
declare
  first constant xid8 := rebase.first_nudge();
  quarter constant integer := most / 4;
  favoured tid[] := '{}';
begin
  if most >= 100 and (select true from rebase.nudges n where n.made >= first order by n.made, n.id offset most limit 1) then
    favoured := array(
      with recursive transactions (made, number) as (
        select first, 1
        union all
        select later.made, t.number + 1
        from transactions t
        cross join lateral (select n.made from rebase.nudges n where n.made > t.made order by n.made limit 1) later
        where t.number < quarter
      )
      select share.ctid
      from transactions t
      cross join lateral (
        select n.ctid from rebase.nudges n
        where n.made between t.made and t.made and n.job <> all(omitted) -- with an equality, the primary key would also provide the order
        order by n.made, n.id limit quarter / (select count(*) from transactions) for update skip locked) share
      union
      select newest.ctid
      from (
        select n.ctid from rebase.nudges n
        where n.made >= first and n.job <> all(omitted)
        order by n.made desc, n.id desc limit quarter for update skip locked) newest);
  end if;
  return favoured || array(
    select n.ctid from rebase.nudges n
    where n.made >= first and n.job <> all(omitted) and n.ctid <> all(favoured)
    order by n.made, n.id limit most - cardinality(favoured) for update skip locked);
end
$$;
-- +goose StatementEnd
revoke all on function rebase.choose_nudges from public;

-- +goose StatementBegin
create or replace function rebase.pass(most integer, omitted bigint[], mode integer, alone boolean, out taken integer, out released integer, out put_off integer)
  language plpgsql strict security definer
  set search_path = pg_catalog, pg_temp
  set enable_seqscan = off set enable_bitmapscan = off set jit = off set plan_cache_mode = force_generic_plan
as $$
declare
  ids bigint[]; pending bigint[]; over bigint[]; deleted bigint[]; unmarked bigint[];
  heads bigint[]; candidates bigint[]; later bigint[]; places tid[];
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
  if deleted is not null then
    delete from rebase.conditions c where c.id = any(deleted);
    delete from rebase.dependencies e where e.job = any(deleted);
    delete from rebase.steps e where e.job = any(deleted);
  end if;

  -- Release the heads of the sequences, and the ready jobs among the dependents, the parents and the jobs that await a signal.
  candidates := array(
    select unnest(candidates || rebase.waiters(ids))
    union
    select i.id from unnest(pending) i (id) where (select c.awaits from rebase.conditions c where c.id = i.id) is not null);
  select r.released, later || r.locked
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
    cross join lateral (select p.job from rebase.dependencies p where p.awaited = i.id and p.outcome is null limit share) e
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
    array(select i.id from unnest(over) i (id) where (select true from rebase.dependencies p where p.awaited = i.id and p.outcome is null limit 1)),
    array(select i.id from unnest(pending) i (id) where (select true from rebase.dependencies p where p.job = i.id limit 1))
  into awaited_jobs, dependents;
  if awaited_jobs = '{}' and dependents = '{}' then
    return;
  end if;
  select c.waiting, c.postponed from rebase.choose_waiting(dependents, awaited_jobs, most) c into waiting, postponed;
  locked := rebase.copy_outcomes(waiting, mode);
  locked := locked || rebase.cancel_dependents(waiting);
  insert into rebase.nudges (job)
  select i.id from unnest(awaited_jobs) i (id) where (select true from rebase.dependencies p where p.awaited = i.id and p.outcome is null limit 1)
  union all
  select unnest(postponed);
end
$$;
-- +goose StatementEnd
revoke all on function rebase.settle_dependencies from public;

insert into rebase.migrations (version, min_reader) values (22, 1);
