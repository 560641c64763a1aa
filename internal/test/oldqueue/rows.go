package oldqueue

// The scripts that insert the rows. Queue.run replaces the words that begin with a colon.

// futureSQL selects reminders and, in every tenth row, a retry.
const futureSQL = `
with future (task, lane, run_at, retried, payload) as (
  select :task, :lane, now() + (2 + i * 37 % 360) * interval '1 day' + i * interval '1 ms', i % 10 = 0, jsonb_build_object('n', i)
  from generate_series(1, :size) i
)`

const insertFutureSQL = `
insert into rebase.jobs (task, lane, run_at, created_at, updated_at, attempts, runs, last_error, payload)
select task, lane, run_at, now() - interval '1 day', now() - interval '1 day', retried::int, retried::int,
  case when retried then 'connection refused' end, payload
from future`

const endedSQL = `
insert into rebase.jobs (task, lane, status, run_at, created_at, started_at, finished_at, updated_at, attempts, runs, locked_by, payload)
select :task, :lane, case when i % 100 = 0 then 'cancelled' else 'succeeded' end, t, t, t, t, t, 1, 1, 'past-1', jsonb_build_object('n', i)
from generate_series(1, :size) i, lateral (select now() - interval '2 days' + interval '1 day' * i / :size) e (t);

insert into rebase.jobs (task, lane, status, dead, run_at, created_at, started_at, finished_at, updated_at, attempts, runs, locked_by, last_error,
  idempotency_key, key_hash)
select :task, :lane, 'failed', true, t, t, t, t, t, 3, 3, 'past-1', 'status ' || 500 + i % 4, 'dead-' || i, substring(sha256(('dead-' || i)::bytea) for 16)
from generate_series(1, :size / 10) i, lateral (select now() - interval '29 days' + interval '270 days' * i / :size) e (t);

insert into rebase.keys (task, key_hash, until)
select :task, substring(sha256(('key-' || i)::bytea) for 16), now() + (1 + i % 300) * interval '1 day'
from generate_series(1, :size / 4) i`

const pauseSQL = `insert into rebase.limits (task, lane, paused, reason) values (:first, '` + PausedLane + `', true, 'unpaid')`

const backlogSQL = `
insert into rebase.jobs (task, lane, run_at, created_at, updated_at)
select :first, '` + PausedLane + `', t, t, t
from generate_series(1, :size / 20) i, lateral (select now() - interval '30 minutes' + i * interval '1 ms') e (t)`

// largeSQL inserts payloads of 100 kB that compress well, because only their size in the reader matters.
const largeSQL = `
insert into rebase.jobs (task, run_at, payload)
select '` + LargeTask + `', now() + interval '1 day', to_jsonb(repeat('frame ', 17000))
from generate_series(1, :size / 100) i;

insert into rebase.jobs (task, status, dead, finished_at, attempts, runs, last_error, payload)
select '` + LargeTask + `', 'failed', true, now() - interval '25 hours', 3, 3, 'no space', to_jsonb(repeat('frame ', 17000))
from generate_series(1, :size / 200) i`

const keyedSQL = `
insert into rebase.jobs (task, run_at, idempotency_key, key_hash)
select '` + KeyedTask + `', now() + interval '7 days', 'user-' || i, substring(sha256(('user-' || i)::bytea) for 16)
from generate_series(1, :size / 50) i`

// flowsSQL inserts jobs that have stored five steps, and wait for a signal.
const flowsSQL = `
with job as (
  insert into rebase.jobs (task, lane, run_at, runs, detailed)
  select '` + FlowTask + `', :lane, now() + interval '30 days', 1, true
  from generate_series(1, :size / 50) i
  returning id, run_at
), detail as (
  insert into rebase.details (id, progress) select id, '{"done": 1, "total": 2}' from job
), step as (
  insert into rebase.steps (job, kind, name, value, size) select id, 'step', 'step ' || n, '"done"', 6 from job, generate_series(1, 5) n
), output as (
  insert into rebase.output (job, n, position, at, run, nth, step, text) select id, 1, 0, now(), 1, 1, '', 'done' from job
), wait as (
  insert into rebase.steps (job, kind, name, n, deadline) select id, 'wait', 'approved', 1, run_at from job
)
insert into rebase.conditions (id, due, awaits) select id, run_at, 'approved' from job;

delete from rebase.nudges`

// orderSQL inserts groups of four jobs. The first is due next month and has the turn in a sequence. The others wait for it: as the next
// job of that sequence, with After, and as its parent.
const orderSQL = `
with g as materialized (
  select i, :lane as lane, nextval('rebase.jobs_id_seq') as head, nextval('rebase.jobs_id_seq') as next,
    nextval('rebase.jobs_id_seq') as dependent, nextval('rebase.jobs_id_seq') as parent
  from generate_series(1, :size / 100) i
), job as (
  insert into rebase.jobs (id, task, lane, run_at, detailed)
  select j.id, '` + SequenceTask + `', g.lane, case when j.id = g.head then now() + interval '30 days' else '9999-12-31 00:00Z' end, true
  from g, unnest(array[g.head, g.next, g.dependent, g.parent]) j (id)
), detail as (
  insert into rebase.details (id, parent, waits) select head, parent, false from g union all select parent, null, true from g
)
insert into rebase.conditions (id, place, due, parked, sequence, after)
select head, -head, null::timestamptz, false, lane, null::bigint[] from g
union all
select next, next, now(), true, lane, null from g
union all
select dependent, null, now(), true, null, array[head] from g;

delete from rebase.nudges`

const settingsSQL = `
insert into rebase.limits (task, lane, slots, jobs, per)
select '` + LimitedTask + `', :lane, 2, case when i % 2 = 0 then 100 end, case when i % 2 = 0 then interval '1 s' end
from generate_series(1, :size / 40) i;

insert into rebase.limits (task, lane, paused, reason) select '` + PausingTask + `', :lane, true, 'unpaid' from generate_series(1, :size / 40) i;

insert into rebase.subscriptions (topic, task) select 'changed.' || :lane, :task from generate_series(1, :size / 100) i`

// schedulesSQL inserts yearly schedules. Their last slot precedes all jobs, even in January, so a search for its outcome
// reads the same jobs on each day of the year.
const schedulesSQL = `
insert into rebase.schedules (id, task, lane, cron, zone, next_slot, next_run_at, ahead, last_slot)
select 'report-' || :lane, :task, :lane, '0 0 1 1 *', 'UTC', t, t, t - now(), t - interval '3 years'
from generate_series(1, :size / 100) i, lateral (select date_trunc('year', now(), 'UTC') + interval '2 years') e (t);

insert into rebase.schedule_slots (schedule_id, slot, fired_at)
select s.id, t, t from rebase.schedules s, generate_series(now() - interval '6 days', now() - interval '1 day', interval '1 day') t`

// workersSQL inserts workers that died long ago, which the first sweep deletes.
const workersSQL = `
insert into rebase.workers (id, host, tasks, concurrency, lease, started_at, seen_at, counters)
select 'past-' || i, 'host-' || i, :all, 5, '5 minutes', t - interval '1 hour', t, '{"claimed": 100, "succeeded": 100}'
from generate_series(1, :size / 100) i, lateral (select now() - interval '1 day' - i * interval '1 minute') e (t)`

// countsSQL inserts the counts of the last days.
const countsSQL = `
insert into rebase.counters (hour, name, value)
select date_trunc('hour', now(), 'UTC') - h * interval '1 hour', name, 1000 from generate_series(1, 47) h, unnest('{claimed,succeeded}'::text[]) name;

insert into rebase.activity (span, task, slot, start, runs, succeeded, retried, dead, waited, ran, longest_wait, longest_run)
select 1800, task, n % 48, to_timestamp(n * 1800), 10, 10, 0, 0, 1, 1, 0.1, 0.1
from unnest(:all) task, generate_series(44, 47) ago, lateral (select floor(date_part('epoch', now()) / 1800)::bigint - ago) p (n)`

const endpointsSQL = `
do $$ begin
  if to_regclass('rebase.webhook_endpoints') is not null then
    insert into rebase.webhook_endpoints (id, sealed, target, events)
    select :lane, '\x00', 'https://' || :lane || '.example', array['changed.' || :lane] from generate_series(1, :size / 40) i;
  end if;
end $$`
