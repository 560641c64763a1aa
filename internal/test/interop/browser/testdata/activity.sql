-- What the workers of shop.sql have reported. sync-crm has failures since its first recent dead letter, if it has one.
insert into rebase.activity (span, task, slot, start, runs, succeeded, retried, dead, waited, ran, longest_wait, longest_run)
select r.span, t.task, p.n % r.periods, to_timestamp(p.n * r.span), c.jobs, c.jobs - f.failed, f.failed - f.failed / 4, f.failed / 4,
  c.jobs * t.took * c.wave * c.wave, c.jobs * t.took * (1 + f.failed * 3.0 / c.jobs), 3 * t.took, 5 * t.took
from (values (60, 60), (1800, 48)) r (span, periods)
cross join (values ('make-invoice', 40, 1.2, 0), ('send-welcome', 12, 0.3, 1), ('resize-image', 180, 2.4, 2), ('webhook-delivery', 95, 0.2, 3), ('sync-crm', 30, 0.8, 4),
  ('remind-cart', 2, 0.1, 5)) t (task, rate, took, phase)
cross join lateral generate_series(0, r.periods - 1) ago
cross join lateral (select extract(epoch from now())::bigint / r.span - ago) p (n)
cross join lateral (select 1 + 0.4 * sin(ago / 7.0 + t.phase) + 0.2 * sin(ago * 1.7 * (t.phase + 1))) w (wave)
cross join lateral (select w.wave, ceil(t.rate * w.wave * r.span / 60)::int) c (wave, jobs)
cross join lateral (
  select case when t.task = 'sync-crm' and exists (
    select from rebase.jobs j where j.dead and j.task = t.task and j.finished_at between now() - interval '1 hour' and to_timestamp((p.n + 1) * r.span)
  ) then c.jobs * 3 / 5 else 0 end
) f (failed);
