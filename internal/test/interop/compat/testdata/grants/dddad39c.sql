GRANT USAGE ON SCHEMA rebase TO worker;
GRANT SELECT ON rebase.migrations, rebase.paused TO worker;
GRANT SELECT, INSERT, UPDATE, DELETE ON rebase.jobs, rebase.claims, rebase.workers, rebase.counters,
  rebase.schedules, rebase.schedule_slots TO worker;
GRANT SELECT, INSERT, UPDATE, DELETE ON rebase.subscriptions, rebase.replacements, rebase.keys, rebase.limits,
  rebase.buckets, rebase.lane_buckets, rebase.details, rebase.conditions, rebase.steps, rebase.activity,
  rebase.retention_policy TO worker;
GRANT SELECT ON rebase.nudges, rebase.dependencies, rebase.expiry_reminders TO worker;
GRANT USAGE ON SEQUENCE rebase.jobs_id_seq TO worker;
GRANT EXECUTE ON FUNCTION rebase.signal TO worker;
GRANT SELECT ON rebase.output TO service;
GRANT SELECT, INSERT, UPDATE, DELETE ON rebase.node TO service;
GRANT SELECT, INSERT, UPDATE, DELETE ON rebase.button_presses TO service;
GRANT USAGE ON SCHEMA rebase TO producer;
GRANT INSERT (id, task, lane, payload, meta, run_at, max_attempts, idempotency_key, key_hash, slot, slot_zone, detailed,
  expires_at) ON rebase.jobs TO producer;
GRANT SELECT (id, task, key_hash, finished_at, expires_at) ON rebase.jobs TO producer;
GRANT SELECT ON rebase.subscriptions TO producer;
GRANT INSERT ON rebase.replacements, rebase.conditions TO producer;
GRANT INSERT (id, parent, waits) ON rebase.details TO producer;
GRANT SELECT, INSERT, UPDATE ON rebase.keys TO producer;
GRANT USAGE ON SEQUENCE rebase.jobs_id_seq TO producer;
GRANT EXECUTE ON FUNCTION rebase.signal TO producer;
GRANT USAGE ON SCHEMA rebase TO enqueuer;
GRANT EXECUTE ON FUNCTION rebase.enqueue, rebase.enqueue_many, rebase.replace, rebase.debounce,
  rebase.enqueue_for, rebase.publish, rebase.signal TO enqueuer;
GRANT USAGE ON SCHEMA rebase TO operator;
GRANT SELECT ON ALL TABLES IN SCHEMA rebase TO operator;
GRANT UPDATE, DELETE ON rebase.jobs TO operator;
GRANT INSERT, DELETE ON rebase.paused TO operator;
GRANT INSERT, UPDATE, DELETE ON rebase.limits, rebase.button_presses TO operator;
GRANT DELETE ON rebase.subscriptions, rebase.schedules TO operator;
GRANT EXECUTE ON FUNCTION rebase.signal TO operator;
GRANT pg_monitor TO operator;
GRANT SELECT, INSERT, UPDATE, DELETE ON rebase.schedules TO scheduler;
GRANT INSERT ON rebase.jobs, rebase.replacements, rebase.details, rebase.conditions, rebase.schedule_slots TO scheduler;
GRANT INSERT, UPDATE ON rebase.keys TO scheduler;
GRANT USAGE ON SEQUENCE rebase.jobs_id_seq TO scheduler;
GRANT USAGE ON SCHEMA rebase TO reader;
GRANT SELECT ON ALL TABLES IN SCHEMA rebase TO reader;
GRANT pg_monitor TO reader;
