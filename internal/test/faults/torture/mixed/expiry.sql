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

-- A job has lost its claim without a result. It may have begun if its worker has died, which the history then records.
-- Restart removes the expiry, even that of a job which was claimed too late.
create table mixed.interrupted (job bigint, n bigint, claimed timestamptz, at timestamptz, recorded boolean, restarted boolean);

create function mixed.note_interruption() returns trigger
  language plpgsql security definer
as $$
begin
  insert into mixed.interrupted values (new.id, (new.payload->>'N')::bigint, old.updated_at, now(), new.history is distinct from old.history,
    new.history is distinct from old.history and new.history -> -1 ->> 'outcome' = 'restarted');
  return null;
end $$;
create trigger mixed_interruption after update of status on rebase.jobs
  for each row when (new.task = 'offer' and old.status = 'running' and new.status = 'pending' and new.fence = 0)
  execute function mixed.note_interruption();

create view mixed.reprieves as
select i.*, exists (select from mixed.offer_runs r where r.job = i.job and r.claimed = i.claimed) as began from mixed.interrupted i;

create view mixed.checked_expiry (rule, job, wrong, text) as
select 'expiry', r.job, r.claimed >= o.latest and not exists (
    select from mixed.reprieves i where i.job = r.job and i.claimed < r.claimed
    and (i.restarted and i.n = r.n or i.claimed < o.latest and (i.began or i.recorded))),
  format('a handler began with a claim at %s, and the job had expired by %s', r.claimed, o.latest)
from mixed.offer_runs r join mixed.offers o using (n)
union all
select 'expiry', e.job, e.at < o.earliest or e.reason is distinct from 'expired' or e.attempts_used <> 0,
  format('it was cancelled at %s as %L, which used %s attempts; it could expire from %s on', e.at, e.reason, e.attempts_used, o.earliest)
from mixed.expired e join mixed.offers o using (n)
union all
select 'reprieve', e.job, i.at is not null and e.at < i.at + '5 min', format('its run was interrupted at %s, and it expired at %s', i.at, e.at)
from mixed.expired e left join mixed.reprieves i on i.job = e.job and i.n = e.n and i.began;
