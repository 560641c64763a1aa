-- What goes wrong in the shop of shop.sql: a task without a worker, a paused task, a full lane, dead letters with two errors, a silent worker, an endpoint
-- that is down, and a schedule that cannot fire.
insert into rebase.jobs (task, run_at, created_at, idempotency_key)
select 'send-invoice', now() - i * interval '3.4 min', now() - i * interval '3.4 min', 'invoice-' || i from generate_series(1, 12) i;

insert into rebase.paused (task, paused_at) values ('newsletter', now() - interval '42 h');
insert into rebase.jobs (task, run_at, created_at)
select 'newsletter', now() - interval '42 h', now() - interval '42 h' from generate_series(1, 7000) i;

update rebase.jobs set run_at = run_at - interval '6 min' where task = 'sync-crm' and status = 'pending';

insert into rebase.jobs (task, lane, status, dead, run_at, created_at, updated_at, started_at, finished_at, attempts, runs, locked_by, last_error, idempotency_key, history)
select 'sync-crm', 'customer-' || i % 90, 'failed', true, t, t, t, t, t + interval '1 s', 3, 3, 'crm-3f9b21d0', error, 'contact-' || 76000 + i,
  jsonb_build_array(jsonb_build_object('attempt', 3, 'run', 3, 'started_at', t, 'ended_at', t + interval '1 s', 'worker', 'crm-3f9b21d0', 'outcome', 'dead', 'error', error))
from (
  select i, now() - interval '41 min' + i * interval '11 s' + (i * i % 7) * interval '20 s' as t, case i % 14
    when 3 then 'crm: 429 too many requests; quota of the segment “winter-sale-returning” is used up, batch 14 of 31, resets at 2026-12-03T00:00:00Z'
    else 'connect to crm.example.org:443: connection refused' end as error
  from generate_series(1, 200) i
) s;
insert into rebase.jobs (task, status, dead, run_at, created_at, finished_at, attempts, runs, last_error)
select 'resize-image', 'failed', true, t, t, t, 1, 1, 'الصورة غير صالحة: صورة-المنتج-الجديدة 📷.heic' from (select now() - interval '3 days' as t) s;

insert into rebase.jobs (task, lane, run_at, created_at, attempts, max_attempts, runs, last_error)
select 'webhook-delivery', 'customer-19', now() + i * interval '9 min', now() - interval '5 h', 4, 8, 4, 'webhook: timeout' from generate_series(1, 17) i;

update rebase.workers set seen_at = now() - interval '2 min' where id = 'hooks-1b7e90fc';

insert into rebase.schedules (id, task, cron, zone, last_slot, missed, error, declared) values
  ('stock-tokyo', 'report', '0 7-21/2 * * *', 'Asia/Tokyo', now() - interval '8 h', 2, 'the time zone Asia/Tokyo is unknown', true);

analyze rebase.jobs;
