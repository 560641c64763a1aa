-- The compression of the user's large values.
--
-- PostgreSQL compresses the values of a row that exceeds about 2 kB. Its older method, pglz, took up to 70 % of the
-- server's work for an enqueue. lz4 is several times as fast, and needs up to a fifth more bytes. Each stored value
-- names its own method, so a change rewrites no row.

do $$
begin
  alter table rebase.schedules alter payload set compression lz4;
  alter table rebase.jobs alter payload set compression lz4;
  alter table rebase.replacements alter payload set compression lz4;
  alter table rebase.details alter result set compression lz4, alter saved set compression lz4;
  alter table rebase.steps alter value set compression lz4, alter item set compression lz4;
exception when feature_not_supported then
  null; -- the server was built without lz4, and keeps its default
end $$;
