-- A shop after a busy week, with $1 jobs. The newest 1 in 51 are pending. Of the others, 1 in 499 has failed and 1 in 997 was cancelled.
-- Two tasks have 199 lanes each. 1 in 10,007 jobs is a report.
insert into rebase.jobs (task, lane, status, dead, run_at, created_at, updated_at, started_at, finished_at, attempts, runs, locked_by,
  idempotency_key, key_hash, last_error, meta, payload)
select task, case when task in ('sync-crm', 'webhook-delivery') then 'customer-' || i % 199 else '' end, status, status = 'failed',
  case when status = 'pending' and task = 'remind-cart' then t + interval '1 day' else t end, t, t,
  case when runs > 0 then t end, case when runs > 0 then t + i % 900 * interval '1 ms' end, runs, runs, case when runs > 0 then 'mail-7c1e04aa' end,
  'order-' || i, substring(sha256(('order-' || i)::bytea) for 16),
  case status
    when 'failed' then (array['connection refused', 'context deadline exceeded', '429 too many requests'])[1 + i / 7 % 3]
    when 'cancelled' then 'cancelled by ann: sent twice' end,
  jsonb_build_object('request', to_hex(i), 'source', (array['checkout', 'api', 'import', 'admin', 'app'])[1 + i % 5]),
  jsonb_build_object('event', 'order.paid', 'order', i)
from (
  select i, now() - ($1 - i) * interval '118 ms' as t, (i <= finished)::int as runs,
    case when i % 10007 = 0 then 'report'
      else (array['make-invoice', 'send-welcome', 'resize-image', 'webhook-delivery', 'sync-crm', 'remind-cart'])[1 + i % 6] end as task,
    case when i > finished then 'pending' when i % 499 = 0 then 'failed' when i % 997 = 0 then 'cancelled' else 'succeeded' end as status
  from (select generate_series(1, $1::int) as i, $1 / 51 * 50 as finished) n
) s;
