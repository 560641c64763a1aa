-- Sequence and After: jobs that wait for the earlier jobs of their sequence, or for other jobs. Read passes.sql first.
-- It defines parked jobs, nudges and passes.
--
-- Each such job is inserted parked, even into an empty sequence, with a row in rebase.conditions. Only a pass makes it
-- due. The head of a sequence is its job with the smallest place. The head has the turn from its release until it
-- leaves the sequence.
--
-- When a job of a sequence ends:
--   1. Trigger. The statement that sets finished_at fires z_rebase_changed. A failed attempt that will be retried does
--      not set it, so the job keeps the turn.
--   2. Nudge. rebase.changed inserts the job's id into rebase.nudges, in the same transaction. The next job is still
--      parked at the commit.
--   3. Wake. If the attempt has recorded its own result, or a reaper has made the job a dead letter, that worker runs a
--      pass next. If it dies before, the next claim or poll of any worker finds the nudge, within 30 s. After any other
--      end, such as a cancellation or a deletion, rebase.wake_waiters wakes the task of the next job, and the claim of
--      the woken worker finds the nudge.
--   4. Pass. rebase.pass deletes the nudge, and calls rebase.advance_sequences. A job that has succeeded, is cancelled
--      or is deleted leaves its sequence: its place becomes null. A dead letter keeps its place, and blocks the
--      sequence until it is retried or deleted. If the next job has any_outcome, that job counts as the head, and the
--      dead letter leaves when that job gets the turn.
--   5. Turn. If the head is now a parked job, rebase.release locks it, and rebase.ready checks that its dependencies
--      have succeeded. The head gets the turn: its place becomes minus its id.
--   6. Release. The same statement sets run_at to the present, or to the job's own start if that is later. rebase.wake
--      notifies the sleeping workers of its task. The worker that has run the pass claims the job immediately, if it
--      serves that task.
--
-- No step waits for a handler. The handler of a cancelled job can still be running when the next job starts.
--
-- A retried dead letter is parked again, keeps its place, and is released by the next pass. A retried job that had left
-- its sequence gets its id as its place, and waits for the job that has the turn.

-- One row for each job that has a sequence or dependencies, or has waited for a signal. Deleting a job leaves its row
-- to the next pass, which therefore still finds the sequence of that job.
create table rebase.conditions (
  id       bigint primary key, -- of the job, which is marked as detailed
  -- place: in the sequence: the job's id, negative while it has the turn, and null when it has left
  place    bigint,
  -- due: while parked: the earliest start; with awaits: the run_at with which the job began to wait
  due      timestamptz,
  parked   boolean not null default false, -- the job has a sequence or dependencies, and only a pass may make it due
  failed   boolean not null default false, -- the job has a place and is a dead letter
  sequence text collate "C",
  after    bigint[],
  awaits   text collate "C",   -- the signal that ends the job's wait; '' for the end of its children
  any_outcome boolean not null default false -- the jobs before it and those of "after" need only end
) with (autovacuum_vacuum_scale_factor = 0.02, autovacuum_vacuum_threshold = 1000, autovacuum_vacuum_cost_delay = 1);

-- The first entry of a sequence is its head. A job that commits late can have a smaller id than the job with the turn,
-- so the turn is stored. Only passes give it, one at a time. With one value for the turn and a unique index, each turn
-- would read the entries of all earlier ones while a snapshot is held.
create index conditions_place on rebase.conditions (sequence, place) where place is not null;
-- The dead letters that block their sequences.
create index conditions_failed on rebase.conditions (sequence) where failed;

-- One row for each element of conditions.after. A trigger inserts these rows, and passes change them. The two indexes
-- have no column in common, so each lookup can use only one of them. The table contains only ids, so every role may
-- read it.
create table rebase.dependencies (
  job     bigint,
  awaited bigint not null,
  n       integer,
  -- wakes: the worker of the awaited job may not know that the end of that job needs a pass
  wakes   boolean not null default false,
  -- Of the awaited job: succeeded, cancelled or deleted; null while it can still succeed. If the waiting job has
  -- any_outcome, the value is 'any' until the awaited job has ended, and then 'succeeded'.
  outcome text collate "C",
  primary key (job, n)
) with (autovacuum_vacuum_scale_factor = 0.02, autovacuum_vacuum_threshold = 1000, autovacuum_vacuum_cost_delay = 1);
grant select on rebase.dependencies to public;

-- A scan marks a deduplicated entry as dead only if all its rows are. Each pass of a fan-out would read hundreds of
-- settled rows again.
create index dependencies_awaited on rebase.dependencies (awaited, outcome) with (deduplicate_items = off);

-- Returns the dependencies on a job that have no outcome yet. If "dead", it returns only those that a dead letter
-- fulfils.
create or replace function rebase.open_dependencies(awaited bigint, dead boolean) returns table (job bigint, wakes boolean)
  language sql stable
begin atomic
  select p.job, p.wakes from rebase.dependencies p where p.awaited = open_dependencies.awaited and p.outcome is null and dead is not true
  union all
  select p.job, p.wakes from rebase.dependencies p where p.awaited = open_dependencies.awaited and p.outcome = 'any';
end;
revoke all on function rebase.open_dependencies from public;

-- Returns the next value of dependencies.outcome, from its present value and the status of the awaited job. That is
-- null if it is deleted.
create or replace function rebase.outcome(copied text, status text) returns text
  language sql immutable
begin atomic
  select case
    when copied = 'any' then (case when status in ('pending', 'running') then 'any' else 'succeeded' end)
    when status is null then 'deleted'
    when status in ('succeeded', 'cancelled') then status
    end;
end;
revoke all on function rebase.outcome from public;

-- Inserts those dependencies of a job that do not exist.
create or replace function rebase.insert_dependencies(c rebase.conditions) returns void
  language plpgsql
as $$
begin
  insert into rebase.dependencies (job, awaited, n, outcome)
  select c.id, a.id, a.n, case when c.any_outcome then 'any' end from unnest(c.after) with ordinality a (id, n)
  on conflict do nothing;
end
$$;
revoke all on function rebase.insert_dependencies from public;

-- Inserts the dependencies of a new job, and a nudge for a job that begins to wait. The statement that writes the row
-- wakes a worker, or is that of a worker.
--
-- A pass acts on these rows as the owner. So a role that cannot change jobs may only describe a job that its statement
-- has inserted parked.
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
revoke all on function rebase.condition_set from public;

create or replace trigger rebase_inserted after insert on rebase.conditions for each row execute function rebase.condition_set();

create or replace trigger rebase_awaits after update of awaits on rebase.conditions
  for each row when (new.awaits is not null) execute function rebase.condition_set();

-- Returns the job of a sequence that has the turn, or gets it next. That is its first job, or the first one after dead
-- letters if it has any_outcome. It returns no row if a dead letter blocks the sequence. It relies on conditions_place.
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
revoke all on function rebase.head from public;

-- Removes the dead letters before those of the ready jobs that have any_outcome from their sequences. It returns the
-- jobs that must wait for another pass, because a job before them is locked or is no longer a dead letter.
-- rebase.reopen takes the same lock.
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
revoke all on function rebase.pass_dead_letters from public;

-- Copies the status of the jobs into their places. It returns the parked heads of their sequences, and the jobs whose
-- rows are locked. It reads the status again under the lock, which rebase.reopen also takes.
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
revoke all on function rebase.advance_sequences from public;

-- Marks the jobs as detailed, so that their ends and deletions insert nudges. It returns those that are locked.
create or replace function rebase.mark(ids bigint[]) returns bigint[]
  language plpgsql
as $$
declare
  free bigint[]; locked bigint[];
begin
  with tried as materialized (
    select i.id, (select true from rebase.jobs p where p.id = i.id for no key update skip locked) as held from unnest(ids) i (id)
  )
  select array_agg(t.id) filter (where t.held), array_agg(t.id) filter (where t.held is null) from tried t into free, locked;
  update rebase.jobs j set detailed = true where j.id = any(free);
  return locked;
end
$$;
revoke all on function rebase.mark from public;

-- Copies the outcomes of the jobs for which these jobs wait. Success is final; the other outcomes follow a Retry. It
-- returns the waiting jobs that need another pass. A dead letter has no outcome, so its dependents continue to wait,
-- unless they have any_outcome.
--
-- A job that is not marked as detailed ends without a nudge. So the mark comes first, and a later statement reads the
-- status: either that statement sees the end, or the end fires the trigger.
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
revoke all on function rebase.copy_outcomes from public;

-- Cancels those of the jobs that wait for a cancelled or deleted job, and returns those that are locked. Unlike
-- rebase.cancel, it needs one statement for all jobs, and an enqueue with Replace that waits for such a job survives
-- it. Each cancellation inserts a nudge, so the next pass continues with the dependents of these jobs.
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
revoke all on function rebase.cancel_dependents from public;

-- Chooses the jobs whose dependencies a pass settles: among the pending jobs, and the dependents of the jobs that are
-- over. It also returns the pending jobs that must wait for another pass.
--
-- A job costs about 3 units, and one more for each of its dependencies. A pass spends 4 units for each nudge that it
-- may take, and settles at least one job. The nudged jobs share the units equally: a job's turn is the sum of the costs
-- up to it, among the jobs that the same nudge has brought. Jobs that ended together often have the same dependents, so
-- the search reads more of them than fit.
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
revoke all on function rebase.choose_waiting from public;

-- Settles dependencies of the pending jobs, and those on the jobs that are over: they have ended or are deleted. It
-- returns the waiting jobs, and those that need another pass because of a lock. New nudges cover the work that does not
-- fit into a pass of "most" nudges.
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
revoke all on function rebase.settle_dependencies from public;
