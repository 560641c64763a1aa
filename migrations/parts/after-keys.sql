create constraint trigger record_job after insert or update of until on rebase.keys
  deferrable initially deferred for each row execute function rebase.record_job();
