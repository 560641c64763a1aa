-- An enqueue in SQL returns null if its key is taken. These statements return the id of the job that has the key.
-- If another transaction takes the key at the same moment, they also return null. Then run the statement again.

select coalesce(
  rebase.enqueue('export', idempotency_key => 'user-17'),
  (select id from rebase.jobs
   where task = 'export' and key_hash = substring(sha256(convert_to('user-17', 'UTF8')) for 16) and finished_at is null));

-- With rebase.enqueue, a key is free again when its job has ended, so a repeated request creates a new job.
-- To get the ended job instead, use rebase.enqueue_for, and read the id from rebase.keys.

select coalesce(
  rebase.enqueue_for('export', 'user-18', '1 day'),
  (select job from rebase.keys
   where task = 'export' and key_hash = substring(sha256(convert_to('user-18', 'UTF8')) for 16) and until > now()));
