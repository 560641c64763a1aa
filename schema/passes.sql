-- How a waiting job becomes due. One mechanism serves children, sequences, dependencies and signals, for every role and
-- every release.
--
--   parked  A parked job is pending, and its run_at is '9999-12-31 00:00Z', so no claim takes it.
--   nudge   A nudge means: check this job, and the jobs that wait for it. A trigger inserts it in the transaction that
--           changes the job.
--   pass    A pass deletes nudges, and releases the waiting jobs whose conditions hold: it makes them due.
--
-- Workers run the passes; see Releaser in internal/upkeep/passes. A worker begins when it has ended a job that is
-- marked as detailed, or when its poll has found a nudge, and continues until no nudge is left. Any other session that
-- inserts a nudge wakes the task of a waiting job. order.sql follows the end of a job in a sequence step by step.
-- reconcile.sql finds the changes whose nudges are missing.
--
-- Because a trigger inserts the nudge, children do not compete for their parent's row. A pass deletes its nudges before
-- it checks their jobs, so the pass that takes the last nudge of a family sees all its commits.
--
-- A pass waits for no row. It skips a locked job, and inserts a new nudge for it. The functions without settings run
-- under those of rebase.pass or rebase.changed. Each subquery can use only one index, so a plan that was made for small
-- tables also fits large ones.

-- The table contains only ids, so every role may read it.
create table rebase.nudges (
  id   bigint generated always as identity,
  job  bigint,
  made xid8 not null default pg_current_xact_id(), -- see floors.sql
  primary key (id, job) -- ids begin again after logical replication, which does not copy sequences
) with (autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 500, autovacuum_vacuum_cost_delay = 0, vacuum_truncate = false);
grant select on rebase.nudges to public;

create index nudges_made on rebase.nudges (made, id);

-- Returns the smallest "made" of the nudges, or null if there is no nudge. It relies on nudges_made. Workers call it
-- with most claims, so it runs under their settings.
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
grant execute on function rebase.first_nudge to public;

-- Returns the mode of rebase.wake for triggers, which is the setting rebase.notify.
create or replace function rebase.notify_mode() returns integer
  language sql stable
begin atomic
  select case current_setting('rebase.notify', true) when '2' then 2 when '1' then 1 else 0 end;
end;
revoke all on function rebase.notify_mode from public;

-- Inserts a nudge when a job that is marked as detailed ends, gets another outcome, is retried or is deleted, and makes
-- sure that a worker runs a pass.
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
    -- An attempt has ended its job, and its worker runs the pass. So CompleteTx does not notify, and its transaction
    -- can be prepared. The exception is a job that got a dependent job while it was running.
    perform rebase.wake((select j.task from rebase.jobs j where j.id = e.job), 0)
    from (select p.job, p.wakes from rebase.open_dependencies(old.id, false) p limit 20) e
    where e.wakes;
    return null;
  end if;
  perform rebase.wake_waiters(old.id);
  if old.finished_at is null or old.dead then
    -- A job can begin to wait for this one before the commit, and this transaction cannot see it. Any worker's poll
    -- finds the nudge.
    perform rebase.wake(old.task, rebase.notify_mode());
  end if;
  return null;
end
$$;
revoke all on function rebase.changed from public;

-- Claims and renewals set neither column, but they do set status. A dead letter cannot get another status without a
-- change of dead. A change between succeeded and cancelled affects no waiting job. A BEFORE trigger would lock each
-- updated row before it checks the condition.
--
-- This trigger can update its row again, and triggers fire in the order of their names. Its name is late, so that a
-- trigger that copies changes, such as that of pg_repack, sees the two versions in the right order.
create or replace trigger z_rebase_changed after update of finished_at, dead on rebase.jobs
  for each row when (new.detailed and ((new.finished_at is null) <> (old.finished_at is null) or new.dead <> old.dead and new.finished_at is not null))
  execute function rebase.changed();

create or replace trigger rebase_deleted after delete on rebase.jobs
  for each row when (old.detailed) execute function rebase.changed();

create or replace trigger rebase_truncated after truncate on rebase.jobs execute function rebase.changed();

-- Wakes the tasks of the jobs that wait for this job: its parent, the next job in its sequence, and at most 20
-- dependents. It also wakes the job's own task if the job waits for children. One worker is enough, because its poll
-- finds all nudges.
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
revoke all on function rebase.wake_waiters from public;

-- Resets a job that is pending again after its end. A pass could do this too late, because a claim or another pass may
-- come first.
--
-- The job loses its result and its progress. If it had succeeded, it also loses its checkpoint and its steps. Otherwise
-- its steps get new tries. It is parked if it has a sequence, dependencies or unfinished children, and keeps the turn
-- if it has it. The children of Workflow.Start do not park it. "parked" means that its run_at is already that of a parked job.
--
-- If the job's last act was a Select that chose a failed child, that Select waits again. Otherwise the job would await
-- the retried child without its signals and its deadline.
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
revoke all on function rebase.reopen from public;

-- Locks at most "most" nudges, except those of the jobs "omitted", and returns their ctids. All its statements rely on
-- nudges_made.
--
-- A large piece of work must not delay the others. If there are more nudges than fit, the oldest transactions share a
-- quarter of the pass equally, and the newest nudges get another quarter. The oldest nudges get the rest, so none waits
-- indefinitely. A pass of fewer than 100 takes only the oldest ones: its worker is searching for a nudge that the
-- database rejects.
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
        -- with an equality, the primary key would also provide the order
        where n.made between t.made and t.made and n.job <> all(omitted)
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
revoke all on function rebase.choose_nudges from public;

-- One pass over at most "most" nudges, except those of the jobs "omitted". It needs READ COMMITTED. mode is as in
-- rebase.wake. It returns the numbers of the nudges that it has taken, of the jobs that it has released, and of the
-- jobs that it has put off with a new nudge.
--
-- Two passes that mark the last two children do not see each other's marks, so a pass runs alone; taken is -1 if
-- another one is running. Only a transaction whose jobs no other session can see may pass false for "alone".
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
grant execute on function rebase.pass to public;

-- Returns those of the jobs that are waiting although all their conditions hold:
--   sequence      the job is the head
--   dependencies  each id of "after" has a row, and all of them have succeeded
--   children      all of them have ended, in any way
--   signal        a signal with the awaited name is stored
--   events        one of the wait's signals is stored, or one of its children has ended; see children.sql
-- A job that waits for a signal is not parked. It is waiting while its run_at is still the deadline that conditions.due
-- records.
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
        (select case when o.kind in ('child', 'select') then (rebase.first_event(i.id, e.signals, e.children)).happened is not null end
          from rebase.steps e cross join lateral rebase.wait_of(e.name, e.sleeps, e.deadline, e.signals, e.children) o
          where e.job = i.id and e.kind = 'wait' and e.name = w.awaits order by e.n desc limit 1),
        (select e.n from rebase.steps e where e.job = i.id and e.kind = 'signal' and e.name = w.awaits limit 1) is not null)
      else true
      end);
end
$$;
revoke all on function rebase.ready from public;

-- Makes those of the jobs due that are ready, gives each its turn, and wakes their tasks. It returns their number, and
-- the jobs that are locked. It locks all the jobs, so most of them should be ready.
--
-- It checks the conditions under the locks. A statement that changes a condition holds the lock of its job, and a retry
-- of a child holds that of its parent's details. So such a change is either seen, or follows the release.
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
    set run_at = greatest(statement_timestamp(), (select case when c.parked or c.awaits is null then c.due end from rebase.conditions c where c.id = j.id))
    where j.id = any(free)
    returning j.task
  )
  select count(*), array_agg(distinct made.task) from made into released, tasks;
  perform set_config('rebase.releasing', '', true);
  perform rebase.wake(t.task, mode) from unnest(tasks) t (task);
end
$$;
revoke all on function rebase.release from public;
