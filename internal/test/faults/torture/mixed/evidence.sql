create schema mixed;
create table mixed.audit (
  seq bigint generated always as identity, id bigint, task text, key text, what text, n bigint, parent bigint,
  was text,                             -- the status before a retry
  port text default current_setting('port') -- identifies the server
);
create index on mixed.audit (id);
create index on mixed.audit (parent);
create table mixed.early (id bigint, child bigint, what text);
create table mixed.versions (key text primary key, n bigint);
create table mixed.events (n bigint);
grant usage on schema mixed to producer, worker;
grant all on mixed.versions, mixed.events to producer;

create function mixed.note() returns trigger
  language plpgsql security definer
as $$
declare
  j rebase.jobs := case when tg_op = 'DELETE' then old else new end;
  change text := case
    when tg_op <> 'UPDATE' then lower(tg_op)
    when old.finished_at is not null and new.finished_at is null then 'retried'
    when old.status <> new.status then new.status
    when new.status = 'pending' and old.run_at > '9999-01-01' and new.run_at < '9999-01-01' then 'released'
    when old.payload <> new.payload then 'replaced' end;
begin
  if change is null then
    return null;
  end if;
  insert into mixed.audit (id, task, key, what, n, parent, was)
  values (j.id, j.task, j.idempotency_key, change, (j.payload->>'N')::bigint, (j.payload->>'Parent')::bigint,
    case when change = 'retried' then old.status end);
  -- A child may be retried between the release and the claim of its parent.
  if j.task = 'parent' and change in ('released', 'running') then
    insert into mixed.early
    select j.id, c.id, change
    from mixed.audit a join rebase.jobs c on c.id = a.id
    where a.parent = (j.payload->>'N')::bigint and a.what = 'insert' and c.task <> 'alarm' and c.finished_at is null
    and (change = 'released' or not exists (select from mixed.audit r where r.id = c.id and r.what = 'retried'));
  end if;
  return null;
end $$;
create trigger mixed_note after insert or update or delete on rebase.jobs for each row execute function mixed.note();

-- Each row is an item that a rule has checked. The text describes it if it is wrong.
create view mixed.checked_keys (rule, job, wrong, text) as
select 'families', a.id, e.id is not null, format('%s before its child %s ended', a.what, e.child)
from mixed.audit a left join mixed.early e using (id, what)
where a.task = 'parent' and a.what in ('released', 'running')
union all
select 'latest', coalesce(max(a.id), 0), max(a.n) is distinct from v.n, format('version %s of key %s was never claimed', v.n, v.key)
from mixed.versions v left join mixed.audit a on a.task = 'latest' and a.key = v.key and a.what = 'running'
group by v.key, v.n
union all
select 'replaced', id, n < lag(n, 1, 0::bigint) over (partition by key order by seq), format('claimed with the replaced version %s of key %s', n, key)
from mixed.audit where task = 'latest' and what = 'running'
union all
select 'exclusive', id, what = 'running' and lag(what, 1, '') over (partition by task, key order by seq) = 'running', 'claimed while its key was running'
from mixed.audit where task = 'latest' and what in ('running', 'pending', 'succeeded', 'failed')
union all
select 'unique', max(id), count(*) > 1, format('%s jobs of key %s within UniqueFor', count(*), key)
from mixed.audit where task = 'unique' and what = 'insert' group by key
union all
select 'topics', max(id), sum(d) <> 0, format('event %s has a surplus of %s jobs for %s', n, sum(d), task)
from (
  select id, task, n, 1 as d from mixed.audit where task in ('mail', 'index', 'alarm') and what = 'insert'
  union all
  select 0, unnest(array['mail', 'index']), n, -1 from mixed.events
  union all
  select id, 'alarm', n, -1 from mixed.audit where task = 'child' and what = 'failed'
) x group by task, n;
