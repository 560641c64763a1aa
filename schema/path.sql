-- What TaskOptions.Strict, TaskOptions.Version and Job.Patched need from the database. path.go and version.go in
-- internal/worker/journal have their rules, and steps.sql the table.
--
-- A strict run must reach the job's latest wait before it begins anything new. Two facts prevent a false stop:
--   failed     A step that fails stores no value, so it would look new in each run. If the handler continues to a wait, a
--              row of the kind failed records the step's name. The other functions ignore that kind.
--   skippable  After an edit or a retry, the job can take another branch, and need not reach the rows of the old one.
--
-- A row of the kind code with the name '' has the job's version. Whatever deletes all steps of a job also deletes that
-- row. The history of a replaced job still shows the runs of its old payload, so rebase.apply_keys then leaves a row of
-- the kind reset with their number.
--
-- A stopped job stays pending, and tries again every few minutes. Each stop sets details.stopped_at, so the verdict finds
-- the job by details_stopped. Nothing clears the column: the job's history shows whether it is still stopped.

-- Returns the columns of rebase.journal, the time of each row, and the call that has stored it. The call of a child's open
-- wait is Child. The step of a Start from a worker of version 29 looks like any other step.
--
-- The kinds code and reset also get the call "tolerated", from which workers of version 30 make no entry. Only they have
-- a value or an empty name.
create or replace function rebase.read_path(of_job bigint, largest integer)
  returns table (waits boolean, name text, n bigint, value text, size integer, tries integer, error text, kept boolean, remaining bigint,
    at timestamptz, call text, skippable boolean)
  language plpgsql stable
  set search_path = pg_catalog, pg_temp
  set enable_seqscan = off set jit = off
as $$
begin
  return query
  select e.kind = 'wait', e.name collate "default", e.n, case when s.bytes <= largest then e.value::text end, s.bytes, e.tries, e.error, e.kept,
    (case when e.kind = 'try' then extract(epoch from e.deadline - statement_timestamp()) * 1000000 end)::bigint,
    e.at,
    case
      when e.kind < 'signal' then 'tolerated'
      when e.kind <> 'wait' then (case when e.children is null then 'Step' else 'Start' end)
      when e.children is null then (case when e.sleeps then 'Sleep' else 'Await' end)
      when e.deadline is null then 'Child'
      else 'Select'
    end,
    e.skippable is true
  from rebase.steps e
  cross join lateral (select coalesce(e.size, octet_length(e.value::text)) offset 0) s (bytes)
  where e.job = of_job and e.kind <> 'signal';
end
$$;
grant execute on function rebase.read_path to public;

-- Stores a row of the kind failed for each of these steps, for the attempt with the token.
create or replace function rebase.tolerate(job bigint, token bigint, names text[]) returns void
  language plpgsql
  set search_path = pg_catalog, pg_temp
  set enable_seqscan = off set jit = off
as $$
begin
  perform rebase.hold_job(job, token, false);
  insert into rebase.steps (job, kind, name) select tolerate.job, 'failed', unnest(names) on conflict do nothing;
end
$$;
grant execute on function rebase.tolerate to public;

-- Stores the Version of the code that begins the job, or that stores the step of a patch, for the attempt with the token.
-- The name is '' or that of the step.
create or replace function rebase.store_version(job bigint, token bigint, name text, version integer) returns void
  language plpgsql
  set search_path = pg_catalog, pg_temp
  set enable_seqscan = off set jit = off
as $$
#variable_conflict use_column
begin
  perform rebase.hold_job(store_version.job, token, false);
  insert into rebase.steps (job, kind, name, value) values (store_version.job, 'code', store_version.name, to_json(version))
  on conflict (job, kind, name, n) do update set value = excluded.value;
end
$$;
grant execute on function rebase.store_version to public;
