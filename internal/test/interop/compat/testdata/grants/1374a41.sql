GRANT USAGE ON SCHEMA rebase TO enqueuer;
GRANT EXECUTE ON FUNCTION rebase.enqueue, rebase.enqueue_many TO enqueuer;
GRANT USAGE ON SCHEMA rebase TO producer;
GRANT INSERT (id, task, lane, payload, meta, run_at, max_attempts, idempotency_key, key_hash, slot, slot_zone)
  ON rebase.jobs TO producer;
GRANT SELECT (id, task, key_hash, finished_at) ON rebase.jobs TO producer;
GRANT USAGE ON SEQUENCE rebase.jobs_id_seq TO producer;
GRANT USAGE ON SCHEMA rebase TO worker;
GRANT SELECT ON rebase.migrations, rebase.paused TO worker;
GRANT SELECT, INSERT, UPDATE, DELETE ON rebase.jobs, rebase.claims, rebase.workers, rebase.counters,
  rebase.schedules, rebase.schedule_slots TO worker;
GRANT USAGE ON SEQUENCE rebase.jobs_id_seq TO worker;
GRANT USAGE ON SCHEMA rebase TO operator;
GRANT SELECT ON ALL TABLES IN SCHEMA rebase TO operator;
GRANT UPDATE, DELETE ON rebase.jobs TO operator;
GRANT INSERT, DELETE ON rebase.paused TO operator;
GRANT pg_read_all_stats TO operator;
GRANT INSERT, UPDATE, DELETE ON rebase.schedules TO scheduler;
GRANT INSERT ON rebase.jobs TO scheduler;
GRANT USAGE ON SEQUENCE rebase.jobs_id_seq TO scheduler;
GRANT USAGE ON SCHEMA rebase TO reader;
GRANT SELECT ON ALL TABLES IN SCHEMA rebase TO reader;
GRANT pg_read_all_stats TO reader;
