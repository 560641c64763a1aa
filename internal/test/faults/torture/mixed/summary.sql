create view mixed.checked as
table mixed.checked_keys union all table mixed.checked_order union all table mixed.checked_limits union all table mixed.checked_steps
union all table mixed.checked_repairs union all table mixed.checked_ends union all table mixed.checked_children
union all table mixed.checked_retention union all table mixed.checked_paths union all table mixed.checked_versions
union all table mixed.checked_expiry union all table mixed.checked_batches;

create view mixed.leftovers (rule, job, wrong, text) as
select 'leftovers', id, finished_at is null, format('%s is %s, due at %s, with key %L: %s; dead letters: %s', task, status, run_at, idempotency_key, payload,
  (select string_agg(format('%s with key %L: %s', d.id, d.idempotency_key, d.payload), ', ') from rebase.jobs d where d.dead and d.task = 'ordered'))
from rebase.jobs
union all
select 'leftovers', job, true, 'a nudge' from rebase.nudges
union all
select 'leftovers', id, true, 'a replacement' from rebase.replacements
union all
select 'leftovers', x.id, j.id is null, format('a row of rebase.%s without a job', x.name)
from (
  select id, 'details' from rebase.details union all select id, 'conditions' from rebase.conditions
  union all select job, 'dependencies' from rebase.dependencies union all select job, 'steps' from rebase.steps
) x (id, name)
left join rebase.jobs j using (id);

-- The number of jobs that have run with each feature.
create view mixed.used (feature, jobs) as
with ran as (select distinct id, task from mixed.audit where what = 'running')
select f.feature, (select count(*) from ran where task = any(f.tasks))
from (values ('Children', '{parent}'::text[]), ('Replace or Debounce', '{latest}'), ('UniqueFor', '{unique}'), ('topics', '{mail,index,alarm}'), ('LaneRate', '{metered}')) f (feature, tasks)
union all
select 'Try, and a refund', count(distinct n) from mixed.ledger where movement = 'refund'
union all
select 'Task.Cancelled', count(*) from ran where task = 'unwind'
union all
select 'SendOrStartTx', count(*) from ran where task = 'inbox'
union all
select 'Workflow.Start', count(distinct parent) from mixed.audit where task = 'bid'
union all
select 'Continue', count(distinct id) from mixed.audit where task = 'patrol' and what = 'replaced'
union all
select 'Select', count(distinct job) from mixed.choices
union all
select 'Select, and a timeout', count(distinct job) from mixed.choices where event = 'timeout'
union all
select 'Version, and a newer worker', count(distinct job) from mixed.version_runs where worker_version > version
union all
select 'Version, and an older worker', count(distinct id) from ran join mixed.stops using (id) where task = 'upgrade'
union all
select 'Sequence', count(*) from ran join mixed.members using (id) where sequence is not null
union all
select 'After', count(*) from ran join mixed.members using (id) where after <> '{}'
union all
select 'AnyOutcome', count(*) from ran join mixed.members using (id) where any_outcome
union all
select 'MarkSucceeded', count(*) from mixed.repairs where what = 'marked'
union all
select 'Edit', count(*) from mixed.repairs where what = 'edited'
union all
select 'Edit.RunAt', count(*) from mixed.repairs where text like '%start%'
union all
select 'Edit.Lane', count(*) from mixed.repairs where text like '%lane%'
union all
select 'ExpiresIn', count(*) from mixed.expired
union all
select 'HandleBatch', count(distinct n) from mixed.batch_parts where batch_size > 1
union all
select 'ByLane', count(*) from mixed.batch_calls where cardinality(lanes) > 1
union all
select 'Restart', count(*) from mixed.restarts
union all
select 'Limits.Rate of a lane', count(distinct id) from mixed.claims where lane = 'c'
union all
select task || case when counted then ', by a counted claim' else ', by a skim' end, count(*) from mixed.claims where task like 'paced%' and task <> 'paced in batches' group by 1
union all
select f.feature, (select count(distinct job) from mixed.effects where name = f.proof)
from (values ('Step and StepTx', 'first'), ('Sleep', 'fan out'), ('AwaitChildren', 'joined'), ('signals', 'signal 1')) f (feature, proof);
