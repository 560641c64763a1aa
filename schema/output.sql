-- The text that handlers write with Job.Output, in pieces.
--
-- Output is only a view of a job, so it neither changes the job's row nor marks it as detailed. A writer locks that row
-- for key share, which conflicts only with its deletion. So the deletion sees all pieces, and no piece follows it.
--
-- Both functions run as the owner, so workers and operators need no privilege on the table. Its readers need SELECT.

create table rebase.output (
  job      bigint,
  n        bigint,           -- 1, 2, … in the order of the commits, over all runs; a follower's cursor
  position bigint not null,  -- the number of bytes that the job has written before, including dropped ones
  at       timestamptz not null,
  run      integer not null,
  nth      integer not null, -- the number of the piece within its run, so that a repeated write stores nothing
  step     text not null,
  text     text not null,
  primary key (job, n)
) with (autovacuum_vacuum_scale_factor = 0.02, autovacuum_vacuum_threshold = 1000, autovacuum_vacuum_cost_delay = 1);

alter table rebase.output alter text set storage external; -- compression would delay the worker's results

-- Appends pieces, which are grouped by their job and run. A piece is "age" microseconds old, and its writer has dropped
-- "skipped" bytes before it. With "again", an earlier call may have stored the piece.
--
-- It returns the indexes of the pieces that must be sent again, because their job is locked or another run has just
-- appended to it. It discards the pieces of a deleted job. A job with fewer runs or another task has only the same id.
--
-- Each job keeps the pieces that reach into its last MiB, and at most 10,000.
create or replace function rebase.append_output(jobs bigint[], tasks text[], runs integer[], nths integer[], again boolean[],
  ages bigint[], skipped bigint[], steps text[], texts text[]) returns integer[]
  language plpgsql security definer
  set search_path = pg_catalog, pg_temp
  set enable_seqscan = off set enable_bitmapscan = off set jit = off set plan_cache_mode = force_generic_plan
as $$
declare
  p record; later integer[] := '{}';
  held boolean;   -- true if the job is locked by this call, false if the piece must wait, null if the job is gone
  last bigint; size bigint; stored integer;
begin
  -- as in rebase.pass
  if not has_table_privilege(coalesce(nullif(current_setting('role'), 'none'), session_user), 'rebase.jobs', 'update') then
    raise exception 'rebase.append_output needs the privilege to update rebase.jobs' using errcode = 'insufficient_privilege';
  end if;
  for p in
    select u.*, (u.job, u.run) is distinct from (jobs[u.i - 1], runs[u.i - 1]) as begins, u.job is distinct from jobs[u.i + 1] as ends
    from unnest(jobs, tasks, runs, nths, again, ages, skipped, steps, texts) with ordinality u (job, task, run, nth, again, age, skipped, step, text, i)
  loop
    if p.begins then
      select (select true from rebase.jobs x where x.id = p.job for key share skip locked) is not null
      from (select x.task, x.runs from rebase.jobs x where x.id = p.job limit 1) j
      where j.task = p.task and j.runs >= p.run into held;
      select coalesce(o.n, 0), coalesce(o.size, 0),
        coalesce((select x.nth from rebase.output x where p.again and x.job = p.job and x.run = p.run order by x.n desc limit 1), 0)
      from (select) one
      left join (select x.n, x.position + octet_length(x.text) as size from rebase.output x where x.job = p.job order by x.n desc limit 1) o on true
      into last, size, stored;
    end if;
    if held and p.nth > stored then
      -- Two runs that append at the same time choose the same n. So no piece is committed behind a follower's cursor.
      insert into rebase.output (job, n, position, at, run, nth, step, text)
      values (p.job, last + 1, size + p.skipped, statement_timestamp() - p.age * interval '1 microsecond', p.run, p.nth, p.step, p.text)
      on conflict do nothing;
      held := found;
      last := last + 1;
      size := size + p.skipped + octet_length(p.text);
    end if;
    if not held then
      later := later || p.i::integer;
    elsif held and p.ends and (size > 1048576 or last > 10000) then
      delete from rebase.output o
      where o.job = p.job and o.n < (
        select x.n from rebase.output x
        where x.job = p.job and x.n > last - 10000 and x.position + octet_length(x.text) > size - 1048576
        order by x.n limit 1);
    end if;
  end loop;
  return later;
end
$$;
grant execute on function rebase.append_output to public;

-- Deletes the output of the jobs that a statement has deleted. A queue that has never had output reads no index.
create or replace function rebase.delete_output() returns trigger
  language plpgsql security definer
  set search_path = pg_catalog, pg_temp
  set enable_seqscan = off set enable_bitmapscan = off set jit = off set plan_cache_mode = force_generic_plan
as $$
begin
  if tg_op = 'TRUNCATE' then
    delete from rebase.output; -- it cannot be truncated here if the statement also names it
  elsif pg_relation_size('rebase.output') > 0 then
    delete from rebase.output o
    where o.job = any(array(select j.id from deleted j where (select true from rebase.output x where x.job = j.id limit 1)));
  end if;
  return null;
end
$$;
revoke all on function rebase.delete_output from public;

create or replace trigger rebase_output_deleted after delete on rebase.jobs
  referencing old table as deleted for each statement execute function rebase.delete_output();

create or replace trigger rebase_output_truncated after truncate on rebase.jobs execute function rebase.delete_output();
