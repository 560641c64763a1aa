-- One row for each enqueue of the task offer, and one for each start of its handler. n is the number in the payload.
create table mixed.offers (n bigint primary key, earliest timestamptz, latest timestamptz);
create table mixed.offer_runs (job bigint, n bigint, claimed timestamptz);
grant insert on mixed.offers to producer;
grant insert on mixed.offer_runs to worker;

-- No operator cancels these jobs, so each cancellation must be an expiry.
create table mixed.expired (job bigint, n bigint, at timestamptz, reason text, attempts_used integer);

create function mixed.note_expiry() returns trigger
  language plpgsql security definer
as $$
begin
  insert into mixed.expired
  values (new.id, (new.payload->>'N')::bigint, clock_timestamp(), new.last_error, new.attempts - old.attempts + (old.status = 'running')::int);
  return null;
end $$;
create trigger mixed_expiry after update of status on rebase.jobs
  for each row when (new.task = 'offer' and new.status = 'cancelled' and old.status <> 'cancelled') execute function mixed.note_expiry();

create view mixed.checked_expiry (rule, job, wrong, text) as
select 'expiry', r.job, r.claimed >= o.latest, format('a handler began with a claim at %s, and the job had expired by %s', r.claimed, o.latest)
from mixed.offer_runs r join mixed.offers o using (n)
union all
select 'expiry', e.job, e.at < o.earliest or e.reason is distinct from 'expired' or e.attempts_used <> 0,
  format('it was cancelled at %s as %L, which used %s attempts; it could expire from %s on', e.at, e.reason, e.attempts_used, o.earliest)
from mixed.expired e join mixed.offers o using (n);
