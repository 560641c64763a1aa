-- Floors keep readers of rebase.nudges and rebase.claims away from deleted rows. These tables have few live rows, but
-- PostgreSQL cannot remove the deleted ones while a session holds an old snapshot.
--
-- The column "made" of a row is the id of the transaction that inserted it. A floor is an id below which no row is
-- live, now or later. It is the smaller of the first visible id and the oldest transaction that is open or prepared,
-- both read with one snapshot. So a floor is exact, and a long transaction that has written holds it down.
--
-- A floor is a setting of the server's session. A rollback takes it back together with the deletions. No dump, standby
-- or restarted server inherits it, so it never meets the ids of another cluster. It is a fact about the database, so
-- the clients of a pooler can share it. It expires at the end of each minute, because a restore into a database that is
-- in use inserts rows with old ids.

-- Returns the floor with this name, or 0.
create or replace function rebase.floor(name text) returns xid8
  language sql stable
begin atomic
  select case
    when split_part(current_setting('rebase.floor_' || name, true), ' ', 1) = (date_part('epoch', statement_timestamp())::bigint / 60)::text
    then split_part(current_setting('rebase.floor_' || name, true), ' ', 2)::xid8
    else '0'
    end;
end;
grant execute on function rebase.floor to public;

-- Stores the floor with this name. The caller must be stable, so that it reads the rows and the open transactions with
-- one snapshot.
create or replace function rebase.set_floor(name text, made xid8) returns text
  language sql volatile
begin atomic
  select set_config('rebase.floor_' || name, (date_part('epoch', statement_timestamp())::bigint / 60)::text || ' ' || made::text, false);
end;
grant execute on function rebase.set_floor to public;
