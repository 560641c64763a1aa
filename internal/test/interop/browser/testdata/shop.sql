-- A shop whose workers keep up.
insert into rebase.workers (id, host, tasks, concurrency, lease, started_at, limits) values
  ('mail-7c1e04aa', 'shop-mail-1', '{make-invoice,newsletter,remind-cart,send-welcome}', 10, '5 min', now() - interval '6 days', '{}'),
  ('mail-90bb1e72', 'shop-mail-2', '{make-invoice,newsletter,remind-cart,send-welcome}', 10, '5 min', now() - interval '3 min', '{}'),
  ('crm-3f9b21d0', 'shop-crm-1', '{sync-crm}', 10, '5 min', now() - interval '6 days', '{"sync-crm": {"lane": 2}}'),
  ('reports-d2204b91', 'shop-reports-1', '{nightly-report,report}', 4, '5 min', now() - interval '6 days', '{}'),
  ('media-6061d41c', 'shop-media-1', '{resize-image}', 8, '5 min', now() - interval '6 days', '{}'),
  ('hooks-1b7e90fc', 'shop-hooks-3', '{webhook-delivery}', 20, '5 min', now() - interval '6 days', '{}'),
  ('hooks-19c0e55f', 'shop-hooks-2', '{webhook-delivery}', 20, '5 min', now() - interval '6 days', '{}');

-- Jobs that have succeeded.
insert into rebase.jobs (task, lane, status, run_at, created_at, updated_at, started_at, finished_at, attempts, runs, locked_by, idempotency_key, payload)
select (array['make-invoice', 'send-welcome', 'resize-image', 'webhook-delivery'])[1 + i % 4], case i % 8 when 3 then 'customer-7' when 7 then 'customer-31' else '' end,
  'succeeded', t, t, t, t, t + interval '1 s', 1, 1, 'mail-7c1e04aa', 'order-' || i, '{"event": "order.paid"}'
from (select i, now() - i * interval '7 s' as t from generate_series(1, 3000) i) s;

-- Running jobs.
insert into rebase.jobs (task, lane, status, fence, run_at, created_at, started_at, locked_until, attempts, runs, locked_by, idempotency_key)
select v.task, v.lane, 'running', 1000 * v.first + i, now() - interval '1 min', now() - interval '1 min', now() - i * interval '2 s', now() + interval '4 min', 1, 1, v.worker, 'event-' || v.first || i
from (values
  (1, 'make-invoice', '', 'mail-7c1e04aa', 6),
  (2, 'sync-crm', 'customer-88', 'crm-3f9b21d0', 2),
  (3, 'sync-crm', 'customer-12', 'crm-3f9b21d0', 1),
  (4, 'resize-image', '', 'media-6061d41c', 8),
  (5, 'webhook-delivery', 'customer-31', 'hooks-19c0e55f', 5),
  (6, 'nightly-report', '', 'reports-d2204b91', 1),
  (7, 'webhook-delivery', 'customer-7', 'hooks-1b7e90fc', 3)
) v (first, task, lane, worker, n)
cross join lateral generate_series(1, v.n) i;

insert into rebase.claims (token, locked_until, lease, worker, ids)
select j.fence, j.locked_until, '5 min', j.locked_by, array[j.id] from rebase.jobs j where j.fence > 0;

-- Jobs that wait for a slot, for their time, and for another attempt.
insert into rebase.jobs (task, lane, run_at, created_at, idempotency_key)
select v.task, v.lane, now() - i * interval '200 ms', now() - i * interval '200 ms', v.task || '-' || i
from (values ('sync-crm', 'customer-88', 64), ('make-invoice', '', 3), ('resize-image', '', 37)) v (task, lane, n)
cross join lateral generate_series(1, v.n) i;

insert into rebase.jobs (task, run_at)
select 'remind-cart', now() + i * interval '1 min' from generate_series(1, 1318) i;

insert into rebase.jobs (task, run_at, created_at, attempts, runs, last_error, idempotency_key, payload, meta, history) values (
  'send-welcome', now() + interval '18 min', now() - interval '32 s', 1, 2, '451 busy', 'customer-20417',
  '{"customer": 20417, "to": "customer-20417@example.org", "locale": "ar-EG", "subject": "أهلًا بك في متجرنا 🎉", "vouchers": [{"code": "WELCOME-10", "percent": 10}],
    "unsubscribe": "https://shop.example.org/u/eyJjdXN0b21lciI6MjA0MTcsImxpc3QiOiJ3ZWxjb21lIiwiZXhwIjoxNzk4NzYxNjAwfQ.k3mJ0yq2Zt8WcVn5uXr7Lb1PdQe9HsAf"}',
  '{"request": "9f31c2e7", "source": "checkout"}',
  jsonb_build_array(
    jsonb_build_object('attempt', 1, 'run', 1, 'started_at', now() - interval '31.3 s', 'ended_at', now() - interval '31 s', 'worker', 'mail-90bb1e72', 'outcome', 'released', 'error', ''),
    jsonb_build_object('attempt', 1, 'run', 2, 'started_at', now() - interval '12 s', 'ended_at', now() - interval '10.8 s', 'worker', 'mail-7c1e04aa', 'outcome', 'failed', 'error', '451 busy')));

insert into rebase.schedules (id, task, cron, zone, next_slot, next_run_at, last_slot, paused, missed, declared) values
  ('cart-reminder', 'remind-cart', '*/15 * * * *', 'UTC', now() + interval '3 min', now() + interval '3 min', now() - interval '12 min', false, 0, true),
  ('crm-full-sync', 'sync-crm', '0 2 * * SUN', 'Europe/Berlin', null, null, now() - interval '10 days', true, 0, false),
  ('morning-report', 'report', '0 6 * * 1-5', 'Europe/Berlin', now() + interval '107 min', now() + interval '107 min', now() - interval '22 h', false, 0, true),
  ('night-close', 'nightly-report', '5 0 * * *', 'Europe/Berlin', now() + interval '19 h', now() + interval '19 h', now() - interval '5 h', false, 3, true);

-- The last runs of a schedule, and the work of long jobs.
with slots as (
  insert into rebase.schedule_slots (schedule_id, slot, fired_at)
  select 'cart-reminder', t, t from generate_series(1, 6) i cross join lateral (select date_trunc('hour', now(), 'UTC') - i * interval '15 min') s (t)
  returning slot, schedule_id || '@' || to_char(slot at time zone 'UTC', 'YYYY-MM-DD"T"HH24:MI:SS"Z"') as key
)
insert into rebase.jobs (task, status, slot, run_at, created_at, started_at, finished_at, attempts, runs, idempotency_key, key_hash)
select 'remind-cart', 'succeeded', slot, slot, slot, slot, slot + interval '4 s', 1, 1, key, substring(sha256(key::bytea) for 16) from slots;

with long as (update rebase.jobs set detailed = true where status = 'running' and task = 'nightly-report' returning id)
insert into rebase.details (id, progress, saved)
select id, jsonb_build_object('done', 3100, 'total', 8000, 'note', 'orders', 'at', now()), '{"order": 3100}' from long;

analyze rebase.jobs;
