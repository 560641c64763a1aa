create table mixed.ledger (n bigint, movement text);
create table mixed.letters (n bigint, key text, what text);
grant insert on mixed.ledger, mixed.letters to worker;
grant insert on mixed.letters to producer;

-- As for flows, a run that spans the failover may have continued after a commit that is missing; see mixed.torn. Even then, no
-- movement is doubled.
create view mixed.checked_ends (rule, job, wrong, text) as
with torn as (select distinct a.task, a.n, a.key from mixed.audit a where a.id in (select id from mixed.torn)),
transfers as (
  select n, min(id) filter (where task = 'transfer') as id,
    count(*) filter (where task = 'transfer' and what = 'succeeded') as successes,
    count(*) filter (where task = 'transfer' and what = 'cancelled') as cancellations,
    count(*) filter (where task = 'unwind' and what = 'succeeded') as unwound
  from mixed.audit where task in ('transfer', 'unwind') group by n
), movements as (
  select n, count(*) filter (where movement = 'withdraw') as withdrawn, count(*) filter (where movement = 'deposit') as delivered,
    count(*) filter (where movement = 'refund') as refunded
  from mixed.ledger group by n
)
select 'sagas', t.id,
  (greatest(m.withdrawn, m.delivered, m.refunded) > 1) is true
    or t.n not in (select n from torn where task = 'transfer')
    and (coalesce(m.withdrawn <> m.delivered + m.refunded, t.cancellations = 0) or t.successes > coalesce(m.delivered, 0)),
  format('transfer %s was withdrawn %s times, delivered %s times and refunded %s times', t.n, m.withdrawn, m.delivered, m.refunded)
from transfers t left join movements m using (n)
union all
select 'cleanups', id, cancellations <> unwound, format('transfer %s was cancelled %s times, and %s subscribers have succeeded', n, cancellations, unwound)
from transfers where cancellations + unwound > 0
union all
select 'key_signals', 0, count(*) filter (where what = 'sent') <> 1 or count(*) filter (where what = 'received') <> 1,
  format('signal %s to key %s was: %s', n, key, string_agg(what, ', '))
from mixed.letters where key not in (select key from torn where task = 'inbox') group by n, key;
