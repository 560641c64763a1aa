alter table rebase.steps add column key_task text collate "C", add column key_hash bytea, add column item jsonb;
create index steps_keyed on rebase.steps (key_hash) where key_hash is not null;
