-- An enqueue with UniqueFor locks rebase.keys before rebase.jobs, so this table comes first. The weaker locks wait for a vacuum, and block no job.
do $$ begin lock table rebase.jobs, rebase.conditions, rebase.keys in share update exclusive mode; end $$;
alter table rebase.keys add column job bigint;
